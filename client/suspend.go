package client

import (
	"context"
	"slices"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client/internal/coherence"
	"github.com/claudefs/claudefs/client/internal/ctxsync"
	"github.com/claudefs/claudefs/client/internal/locks"
	"github.com/claudefs/claudefs/internal/ctxtime"
)

// idlePoll is how often Suspend looks whether background commands have ended.
const idlePoll = time.Millisecond

// Suspend ends the client but not its session, so that another process on this machine can continue
// the session with Config.Resume before it expires. No other call may be in progress.
//
// Suspend commits all dirty data and returns all exclusive, range and lock leases. It does not
// notify the observer: the caller must have invalidated that cache. The result describes the
// session's locks, open files and unreported write-back errors. If Suspend fails, the client keeps
// working.
func (c *Client) Suspend(ctx context.Context) ([]byte, error) {
	if err := c.ctx.Err(); err != nil {
		return nil, cfs.E("suspend", cfs.Closed, nil)
	}
	if err := c.quiesce(ctx); err != nil {
		return nil, cfs.E("suspend", cfs.KindOf(err), err)
	}
	c.stop()
	return c.saveState().encode()
}

// quiesce returns when the cluster has all changes, and no command is left that the saved state
// depends on.
func (c *Client) quiesce(ctx context.Context) error {
	for !c.isQuiet() {
		all := c.inodes.all()
		if err := c.commitAll(ctx, all); err != nil {
			return err
		}
		for _, n := range all {
			n.startReturn()
		}
		for _, n := range all {
			n.mu.Lock()
			n.actLocked(n.state.ReturnRanges())
			n.mu.Unlock()
			if err := n.awaitReturn(ctx); err != nil {
				return err
			}
		}
		if err := c.locks.ReturnAll(ctx); err != nil {
			return err
		}
		c.holds.wait(ctx)
		if ctxtime.Sleep(ctx, idlePoll); ctx.Err() != nil {
			return ctxsync.Error(ctx, "wait for background commands")
		}
	}
	if !c.commitLastAccesses(ctx) { // The successor will not know of them.
		ctx, cancel := context.WithTimeout(ctx, lastAccessesWithin)
		defer cancel()
		c.deliverUseReport(ctx)
	}
	return nil
}

func (c *Client) isQuiet() bool {
	return !c.writeBehind.inos.isFetching() && !c.locks.InUse() && !c.holds.sending() && !c.queue.HasChanges() &&
		!slices.ContainsFunc(c.inodes.all(), (*inode).isPinned)
}

// saveState describes a client whose goroutines have ended.
func (c *Client) saveState() *savedSession {
	s := c.sessions.Current().Save()
	st := &savedSession{
		Version: savedSessionVersion, Cluster: c.ClusterID(), Identity: c.ClusterIdentity(), BootNS: c.leases.Now(),
		Session: s.ID, ReplacedNS: unixNS(s.ReplacedAt), NextSeq: s.NextSeq, NextStripe: s.NextStripe,
		SpaceUsed: s.SpaceUsed, SpaceLimit: s.SpaceLimit, Locks: c.locks.Save(),
		Unreleased: append(c.holds.interrupted, c.inherited.unreleased...),
	}
	for _, r := range c.writeBehind.inos.ranges {
		if r.sess.ID == s.ID && r.first < r.end {
			st.Inos = append(st.Inos, [2]cfs.Ino{r.first, r.end})
		}
	}
	if slices.ContainsFunc(st.Locks, func(l locks.Saved) bool { return l.Pooled }) {
		st.Version = pooledSessionVersion
	}
	st.saveLedger(c.ledger)
	for _, n := range c.inodes.all() {
		st.Inodes = append(st.Inodes, n.save())
	}
	if o := c.frontEnd.retaining(); o != nil {
		st.Content = o.CachedContent()
	}
	return st
}

func (n *inode) save() savedInode {
	n.mu.Lock()
	defer n.mu.Unlock()
	lostIn, lostAt := n.state.LocksLost()
	var uses []fileUse
	for _, u := range n.users.all {
		if !u.SetsAttrs { // Those changes are committed.
			uses = append(uses, u.fileUse)
		}
	}
	return savedInode{
		Ino: n.ino, Attr: n.attr, Open: n.isOpen(), Written: n.writers > 0, Registered: n.registered.Load(), Shared: n.state.State() == coherence.Shared,
		Orphan: n.orphan.Load(), Gone: n.gone,
		Failures: n.errs.count, Reported: n.errs.reported, Failure: saveLoss(timedError{err: n.errs.err}), Lost: saveLoss(n.errs.lost),
		LocksLostIn: lostIn, LocksLostNS: unixNS(lostAt), SupersededNS: unixNS(n.supersededAt), Users: uses,
	}
}

// HandleState describes a File of a suspended client, for Reopen.
type HandleState struct {
	Ino      cfs.Ino
	Flags    int   // O_* of open(2)
	OpenedNS int64 // Unix time
	// The numbers of the inode's write-back errors when the file was opened, when a write last
	// reported one, and when Sync did.
	Before, Reported, Synced uint64
}

// State returns what Reopen needs to continue the handle. It may be called after Suspend.
func (f *File) State() HandleState {
	f.n.mu.Lock()
	defer f.n.mu.Unlock()
	return HandleState{f.n.ino, f.flags, f.opened.UnixNano(), f.before, f.reported, f.synced}
}
