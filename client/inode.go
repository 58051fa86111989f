package client

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/semaphore"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client/internal/coherence"
	"github.com/claudefs/claudefs/client/internal/ctxsync"
	"github.com/claudefs/claudefs/client/internal/dirty"
	"github.com/claudefs/claudefs/client/internal/stripeio"
	"github.com/claudefs/claudefs/internal/notify"
)

// inode is what all handles of an inode share.
type inode struct {
	c       *Client
	ino     cfs.Ino
	refs    atomic.Int32 // changed under the table's lock
	readers atomic.Int32 // handles whose reads count for the access time
	// retained is set if only an unreported error keeps it in the table, which guards this.
	retained bool
	orphan   atomic.Bool
	// registered is set once the leader knows that it is open. Heartbeats repeat that in new epochs.
	registered atomic.Bool
	// reallocated is set if an operation other than a write may have changed the allocation.
	reallocated atomic.Bool
	// xattrs is set from a write-behind create until an extended attribute is changed or the
	// exclusive lease ends.
	xattrs atomic.Pointer[inheritedACLs]
	// speculative is set while the inode has an exclusive lease that no call has needed yet.
	speculative atomic.Bool

	// order is held shared by a write, and alone by an append and by an operation that needs all
	// earlier writes committed.
	order order

	streams stripeio.Streams // the sequential readers of all handles

	mu         sync.Mutex
	attr       cfs.Attr // the newest that the cluster has reported
	state      coherence.Machine
	writers    int  // handles that may write
	active     bool // one of them has written, or was opened in order to
	acquiring  bool // a command asks for its exclusive lease
	gone       bool // this client has removed its last name
	truncated  bool // since the last close
	disclosed  bool // another client may have seen the attributes that it had under an exclusive lease
	dirty      dirty.File
	accepted   acceptance
	errs       writeErrors
	users      fileUsers
	record     inodeRecord
	commit     *commit         // the one that is queued or in flight, or nil
	closes     []closedData    // oldest first
	waiters    int             // for a commit
	stalls     uint64          // how often a full cluster has blocked its commit
	moved      notify.Notifier // fires when dirty data leaves, or the exclusive lease ends
	returning  leaseReturn
	shares     shareRecalls
	extents    extentCache
	allocation allocation
	queued     queuedState
	renamed    lastRename
	volumeSeen volumeSeen
	// supersededAt is when the client returned from an absence in which another changed the file, or
	// after which its writers were fenced. The front end must not write back older data.
	supersededAt time.Time
	// rangeRequests is held across the requests that get and return range leases, with no other lock.
	rangeRequests ctxsync.Mutex
}

// order is a lock whose waiters can be given up: who holds it may wait for the cluster.
type order struct{ *semaphore.Weighted }

// The ways to hold an order.
const (
	orderShared int64 = 1
	orderAlone  int64 = 1 << 30
)

func newOrder() order { return order{semaphore.NewWeighted(orderAlone)} }

// take holds it until Release of the same. What does not wait does not ask ctx, which may cost a goroutine.
func (o order) take(ctx context.Context, how int64) error {
	if o.TryAcquire(how) || o.Acquire(ctx, how) == nil {
		return nil
	}
	return ctxsync.Error(ctx, "wait for other operations on the file")
}

// observe takes note of attributes; later ones than those known void the extents.
func (n *inode) observe(a cfs.Attr) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.observeLocked(a)
}

func (n *inode) observeLocked(a cfs.Attr) {
	if a.Gen == n.attr.Gen {
		n.attr.AtimeNS = max(n.attr.AtimeNS, a.AtimeNS) // which reading alone leaves the generation
	}
	if a.Gen <= n.attr.Gen || n.queued.ops > 0 {
		return
	}
	n.renamed.apply(&a)
	n.attr = a
	n.dropExtentsLocked()
}

// overlay returns a with this client's uncommitted changes.
func (n *inode) overlay(a cfs.Attr) cfs.Attr {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.observeLocked(a)
	// The holder of an exclusive lease reports its uncommitted changes without a new generation.
	if a.Owner != 0 && a.Owner != n.c.Session() && a.Gen == n.attr.Gen && !n.state.State().HasLease() && !n.dirty.HasData() {
		return a
	}
	return n.overlayLocked()
}

func (n *inode) overlayLocked() cfs.Attr {
	a := n.attr
	n.queued.apply(&a)
	n.dirty.Apply(&a)
	if n.dirty.HasData() {
		a.Blocks = n.dirtyBlocksLocked(&a)
	}
	return a
}

// committedLocked records the attributes after an operation under the exclusive lease. All results
// of one command have the same generation.
func (n *inode) committedLocked(a cfs.Attr) {
	if a.Ino == n.ino && a.Gen >= n.attr.Gen {
		a.CtimeNS = max(a.CtimeNS, n.attr.CtimeNS) // A queued rename may have raised it.
		n.attr = a
	}
}

// gen returns the newest known generation.
func (n *inode) gen() uint64 {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.attr.Gen
}

func (n *inode) size() uint64 {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.sizeLocked()
}

func (n *inode) sizeLocked() uint64 { return n.dirty.End(n.attr.Size) }

func (n *inode) isOpen() bool { return n.refs.Load() > 0 }

// isDirtyLocked reports whether data or attributes are uncommitted.
func (n *inode) isDirtyLocked() bool { return !n.dirty.IsEmpty() || n.commit != nil }

// isPinned reports whether the inode must stay in the table, for a lease or an uncommitted change.
func (n *inode) isPinned() bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	ranges, _ := n.state.RangeHolder()
	return n.state.State().HasLease() || n.acquiring || ranges != 0 || n.queued.ops > 0 || n.isDirtyLocked()
}

// rightsLocked returns what the client may cache and buffer of the inode now.
func (n *inode) rightsLocked() coherence.Rights {
	c := n.c
	st, now, m, s := c.leases.State(), c.leases.Now(), c.maps.Current(), c.Session()
	cond := coherence.Conditions{
		Session: s, SessionValid: st.Session == s && now < st.ExclusiveUntil, HeartbeatsLate: st.IsLate(now),
		OutcomeUnknown: c.cache.OutcomeUnknown(n.ino), Strict: c.cfg.Strict,
		RangeLeases: m.Settings.BufferSharedWrites && !c.cfg.NoExclusiveLeases,
		LockLeases:  m.Level >= cfs.LevelDelegations && !c.cfg.NoExclusiveLeases,
		Active:      n.isActiveLocked(), NoData: n.attr.Blocks == 0,
		ReadOnly: m.Settings.ReadOnly || n.grantRefusesLocked(),
		Syncing:  c.syncing.isSet(), CannotStore: c.stripes.CannotStore(), MetadataFull: c.sessions.MetadataFull.Load(),
		Closing: c.ending.Load(),
	}
	if now < st.ReadUntil {
		cond.Epoch = st.Epoch
	}
	if g := n.state.AloneUnder(); n.state.State() == coherence.Alone {
		cond.StillAlone = g.LeaseGen == st.LeaseGen && now < st.ReadUntil && !c.cache.RecalledSince(n.ino, g)
	}
	return n.state.Rights(&cond)
}

// has reports whether the client has a right on the inode now.
func (n *inode) has(r coherence.Rights) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.rightsLocked().Has(r)
}

// has is like inode.has, for an inode that need not be in the table.
func (t *inodeTable) has(i cfs.Ino, r coherence.Rights) bool {
	if n := t.find(i); n != nil {
		return n.has(r)
	}
	m := coherence.New(i)
	return m.Rights(&coherence.Conditions{}).Has(r)
}

// actLocked starts the commits and returns of an action, except for CommitOld. It returns a.
func (n *inode) actLocked(a coherence.Action) coherence.Action {
	if a.Has(coherence.Surrender) {
		n.returning.after = n.dirty.Mark()
		n.xattrs.Store(nil)
		n.c.exclusive.returning.Add(1)
	}
	if a.Has(coherence.ReturnRanges) {
		n.c.wg.Go(n.returnRanges)
	}
	switch {
	case a.Has(coherence.CommitAll):
		n.writeBackLocked(n.dirty.Mark(), true)
	case a.Has(coherence.CommitRanged):
		n.writeBackLocked(n.dirty.Ranged(), false)
	}
	return a
}
