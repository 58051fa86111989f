package kernelcache

import (
	"time"

	"github.com/claudefs/claudefs/cfs"
)

const (
	// MaxAttrTTL bounds the timeout of attributes.
	MaxAttrTTL = time.Second
	// attrsKept is how long attributes count as cached. Their timeout starts when they are stored.
	attrsKept = MaxAttrTTL + 4*MaxReplyDelay
	// changingFor is how long after a recall its change may still be uncommitted.
	changingFor = 2 * time.Second
)

// AttrReply says how the kernel treats the attributes in a reply.
type AttrReply int

const (
	// Refresh is a reply to GETATTR or STATX. The kernel discards it after an invalidation.
	Refresh AttrReply = iota
	// Lookup is a reply to LOOKUP or READDIRPLUS. The kernel discards it after an invalidation that
	// has found the inode.
	Lookup
	// Create is a reply to CREATE or TMPFILE with a new file. The kernel always stores it.
	Create
)

// Undoing holds the replies that can store attributes after an invalidation.
type Undoing struct {
	// Always can do so after any invalidation.
	Always Replies
	// IfUnknown can do so after one that has failed because the kernel did not have the inode.
	IfUnknown Replies
}

// GrantAttrs records that a reply is about to give the attributes a timeout. It reports whether it
// may. The caller reads the lease afterwards, so that the end of the lease finds the grant. r is
// not used for Refresh.
func (n *Record) GrantAttrs(kind AttrReply, r *Reply) bool {
	if !n.hasRoomForTimeouts() {
		return false
	}
	t := n.timeouts()
	t.attrs = max(t.attrs, n.now+attrsKept)
	switch kind {
	case Lookup:
		t.undoing.IfUnknown = t.undoing.IfUnknown.with(r, n.now)
	case Create:
		t.undoing.Always = t.undoing.Always.with(r, n.now)
	}
	return true
}

// hasAttrs reports whether the kernel may trust the attributes now or later. A listing can be sent
// long after it has granted them.
func (t *timed) hasAttrs(now time.Duration) bool {
	if t.attrs == 0 {
		return false
	}
	return now < max(t.attrs, t.undoing.IfUnknown.Settles(now)+MaxAttrTTL)
}

// Undoing returns the replies that an invalidation of the attributes has to outlast.
func (n *Record) Undoing() Undoing {
	if n.timed == nil {
		return Undoing{}
	}
	return n.timed.undoing
}

// WithAttrs returns the inodes whose attributes the kernel may trust.
func (t *Table) WithAttrs(now time.Duration) (inodes []cfs.Ino) {
	t.eachTimed(func(part *timed) {
		if part.hasAttrs(now) {
			inodes = append(inodes, part.ino)
		}
	})
	return inodes
}

// Recall records that another client is about to change the inode's content.
func (n *Record) Recall() {
	n.EndLease()
	if n.hasRoomForTimeouts() {
		n.timeouts().recalled = n.now + changingFor
	} else {
		n.shard.recalled = n.now + changingFor
	}
}

// EndLease records that other clients can change the inode without a recall.
func (n *Record) EndLease() {
	n.ChangePrivileges()
	if n.open != nil {
		n.open.recalls++
	}
}

// RecentlyRecalled reports whether a change that was recalled may still be uncommitted.
func (n *Record) RecentlyRecalled() bool {
	return n.now < n.shard.recalled || n.timed != nil && n.now < n.timed.recalled
}

// ChangePrivileges records an event after which the file may have a set-ID bit or a capability.
func (n *Record) ChangePrivileges() {
	if n.open != nil {
		n.open.privileges++
	}
}

// Privileges returns a number that ChangePrivileges changes while the file is open.
func (n *Record) Privileges() uint64 {
	if n.open == nil {
		return 0
	}
	return n.open.privileges
}
