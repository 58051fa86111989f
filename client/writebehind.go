package client

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client/internal/coherence"
	"github.com/claudefs/claudefs/client/internal/commitqueue"
	"github.com/claudefs/claudefs/client/internal/dirty"
	"github.com/claudefs/claudefs/client/internal/metacache"
	"github.com/claudefs/claudefs/client/internal/session"
	"github.com/claudefs/claudefs/internal/loss"
	"github.com/claudefs/claudefs/perm"
)

// writeBehind applies creates, links, removals, renames and attribute changes to exclusively leased
// directories in memory, and queues them. Each of those methods returns false if the operation must
// be sent directly, and an error only if its context has ended or its job is stopped.
type writeBehind struct {
	*core
	inos      inoPool
	local     *localView
	exclusive *exclusiveLeases
	files     *fileLeases
	getXattr  func(context.Context, cfs.Ino, string) ([]byte, error)
	readPage  func(context.Context, cfs.Ino, metacache.Pos, attrMode) (*metacache.Page, error)

	mu     sync.Mutex // serializes the operations; its holder may lock several inodes
	policy acquirePolicy
}

// queuedOp is an operation that has been applied in memory.
type queuedOp struct {
	commitqueue.Entry
	by      author
	effects []effect
	records opRecords
}

// effect is the change that a queued operation makes to one inode.
type effect struct {
	ino   cfs.Ino
	n     *inode // nil if it is not in the table
	links int
	isDir bool // it is the directory that is changed
}

// author is the caller of an operation that is to be queued.
type author struct {
	loss.Writer
	cred   cfs.Cred
	losses uint64 // the version of the ledger that has admitted the operation
}

func newQueuedOp(s *session.Session, by author, op cfs.Op, effects ...effect) *queuedOp {
	p := &queuedOp{by: by, effects: effects}
	p.Session, p.Cred, p.Ops, p.Value = s, by.cred, []cfs.Op{op}, p
	p.User, p.Shell = by.User, by.Shell.User
	return p
}

// queuedState sums up the effects of the queued operations on an inode. inode.mu guards it.
type queuedState struct {
	ops        int // while above 0, attributes from the leader are stale
	links      int
	attrs      dirty.Attrs
	defaultACL *perm.ACL // of a directory, or nil if it is unknown
	aclSets    int       // commands in flight that change the default ACL
	aclVersion int       // rises when one of them begins or ends
	linkable   bool      // a file without a name that may still get one
	// storeFirst is set if a queued operation deletes the file, but earlier ones need its data. A
	// crash between them would otherwise leave the file empty.
	storeFirst bool
	replaced   bool // that operation is a rename
	// neverCreated is set if the queued create of the inode has failed.
	neverCreated bool
}

// apply makes the changes to a.
func (m *queuedState) apply(a *cfs.Attr) {
	if m.ops == 0 {
		return
	}
	a.Nlink = uint32(max(0, int(a.Nlink)+m.links))
	m.attrs.Apply(a)
}

// mayQueueLocked reports whether session s may change the inode in memory.
func (n *inode) mayQueueLocked(s *session.Session) bool {
	return n.state.Lease().Session == s.ID && !n.gone && n.rightsLocked().Has(coherence.BufferNames)
}

// mayQueueClaimLocked reports whether op may return before its commit, if it is a claim.
func (n *inode) mayQueueClaimLocked(op *cfs.Op) bool {
	return !op.Claim || !time.Now().Before(n.state.Lease().RivalUntil)
}

// entryChangedLocked records a queued change to a directory's entries.
func (n *inode) entryChangedLocked(links int, at int64) {
	n.queued.ops++
	n.queued.links += links
	n.queued.attrs.Add(cfs.SetMtime, &cfs.Attr{MtimeNS: at}, 0, at)
	n.state.Use(time.Now())
}

// changeTime returns the timestamp for a queued change to inodes with the given ctimes. It is later
// than all of them, even if they come from a clock that is ahead of this one.
func (c *core) changeTime(ctimes ...int64) int64 {
	return max(c.sessions.Dates.NS(time.Now()), slices.Max(ctimes)+1)
}

// queueableAttrs are the attributes of a directory whose changes may be queued.
const queueableAttrs = dirty.Deferrable &^ (cfs.SetSize | cfs.SetKillPriv)

// push queues an operation. The caller has locked its inodes.
func (wb *writeBehind) push(p *queuedOp, apply func() bool) bool {
	for _, on := range p.effects {
		p.Inodes = append(p.Inodes, on.ino)
	}
	// A barrier that has failed since awaitTurn is no longer there to take the operation with it.
	applyUnlessLoss := func() bool { return wb.ledger.Version() == p.by.losses && apply() }
	if !wb.recording.addOp(p) || !wb.queue.Push(&p.Entry, applyUnlessLoss) {
		wb.recording.removeOp(p)
		return false
	}
	wb.stats.behindOps.Add(1)
	return true
}

// awaitTurn waits until the rate limit and the queue admit one more operation. It fails if the
// caller's job is stopped.
func (wb *writeBehind) awaitTurn(ctx context.Context, cred cfs.Cred) (author, error) {
	if err := cmp.Or(wb.pace(ctx, 1), wb.queue.AwaitRoom(ctx)); err != nil {
		return author{}, err
	}
	caller := loss.CallerOf(ctx)
	// The version is read first, so that push notices a stop that this check has missed.
	by := author{caller.Writer(), cred, wb.ledger.Version()}
	return by, wb.ledger.Check(caller)
}

// describe returns what the queue needs to know of a direct command.
func (wb *writeBehind) describe(ops []cfs.Op) commitqueue.Direct {
	d := commitqueue.Direct{Ops: ops}
	add := func(inos ...cfs.Ino) {
		for _, i := range inos {
			if i != 0 {
				d.Inodes = append(d.Inodes, i)
			}
		}
	}
	at := func(dir cfs.Ino, name string) cfs.Ino {
		i, known := wb.local.name(dir, name)
		d.Unknown = d.Unknown || !known
		return i
	}
	for i := range ops {
		op := &ops[i]
		switch add(op.Ino); op.Kind {
		case cfs.OpCreate, cfs.OpLink:
			add(op.Dir)
		case cfs.OpUnlink:
			if victim, known := wb.local.name(op.Dir, op.Name); known {
				a, _ := wb.inodes.exclusiveAttr(victim)
				d.Victim, d.Deletes = victim, a.Nlink == 1
			}
			add(op.Dir)
		case cfs.OpRmdir:
			d.Victim = at(op.Dir, op.Name)
			add(op.Dir, d.Victim)
		case cfs.OpRename:
			add(op.Dir, op.NewDir, at(op.Dir, op.Name), at(op.NewDir, op.NewName))
		}
	}
	return d
}

// setAttr queues a change to the attributes of a directory.
func (wb *writeBehind) setAttr(ctx context.Context, cred cfs.Cred, d *inode, mask cfs.SetMask, a *cfs.Attr) (out cfs.Attr, ok bool, err error) {
	if !wb.cfg.WriteBehind || cred.Enforce || mask&^queueableAttrs != 0 || !d.isDirectory() || !d.holdsLease() {
		return out, false, nil
	}
	by, err := wb.awaitTurn(ctx, cred)
	if err != nil {
		return out, false, err
	}
	wb.mu.Lock()
	defer wb.mu.Unlock()
	s := wb.sessions.Current()
	d.mu.Lock()
	defer d.mu.Unlock()
	if !d.mayQueueLocked(s) {
		return out, false, nil
	}
	dir := d.overlayLocked()
	op := cfs.Op{Kind: cfs.OpSetAttr, Ino: d.ino, Lease: true, Mask: mask, Attr: *a, AtNS: wb.changeTime(dir.CtimeNS)}
	p := newQueuedOp(s, by, op, effect{ino: d.ino, n: d, isDir: true})
	if !wb.push(p, func() bool { wb.cache.InvalidateValues(d.ino); return true }) {
		return out, false, nil
	}
	d.queued.ops++
	d.queued.attrs.Add(mask, a, dir.Mode, op.AtNS)
	d.state.Use(time.Now())
	return d.overlayLocked(), true, nil
}

// SyncDir waits until the changes to a directory's entries are durable. It fails if the caller's
// job is stopped. A client without Config.WriteBehind reports a lost change once.
func (c *Client) SyncDir(ctx context.Context, dir cfs.Ino) error {
	if err := c.queue.Await(ctx, dir); err != nil {
		return err
	}
	caller := loss.CallerOf(ctx)
	// Another user's lost change in the same directory is not this caller's error.
	isOwn := caller.User() == cfs.AnyUser || c.ledger.NamesLost(caller.User(), dir, time.Time{}) != nil
	var lost error
	if n := c.inodes.find(dir); n != nil && isOwn {
		lost = n.takeError()
	}
	stopped := c.ledger.CheckJob(caller)
	if stopped == nil && c.ledger.Policy() != loss.StopNobody {
		return nil // Another job has lost the change.
	}
	return cmp.Or(lost, stopped)
}
