package client

import (
	"context"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client/internal/coherence"
	"github.com/claudefs/claudefs/client/internal/session"
	"github.com/claudefs/claudefs/wire"
	"github.com/claudefs/claudefs/wire/wirepb"
)

// shareWait bounds how long another client's open for reading waits for this one's dirty data. The
// leader waits a little longer (lease.Config.ShareTime).
const shareWait = 8 * time.Second

// shareRecalls is the recalls that are being served because other clients open a file. inode.mu
// guards it.
type shareRecalls struct {
	flushing int       // those that wait for a commit
	deadline time.Time // of the first of them
	// pagesDrained is closed when the front end has written back the mapped stores from before the
	// inode became shared. It is nil if it never did.
	pagesDrained chan struct{}
}

// Shared reports whether an inode is open here and in another client, and one of them can write.
// It is as current as the last open by any of them.
func (c *Client) Shared(i cfs.Ino) bool { return !c.inodes.has(i, coherence.Unshared) }

// SharedWithWriter is like Shared, but returns false if the other clients are known to only read.
// The leader reveals that only of clients that open the file after a writer here.
func (c *Client) SharedWithWriter(i cfs.Ino) bool { return !c.inodes.has(i, coherence.KeepPages) }

func (n *inode) isSharedLocked() bool {
	s := n.state.State()
	return s == coherence.Shared || s == coherence.Ranged
}

// writes reports that an inode is open here for writing.
func (t *inodeTable) writes(i cfs.Ino) bool {
	n := t.find(i)
	if n == nil {
		return false
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.writers > 0
}

// hasSharedDirtyData reports whether the inode has dirty data that no exclusive lease protects. It
// counts as open then, also after a close that failed or was interrupted.
func (n *inode) hasSharedDirtyData() bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.dirty.HasData() && !n.state.State().HasLease()
}

// mayBuffer reports whether a write may return before its commit, and asks the leader if that is
// unknown. It is called after the write, so that a concurrent recall finds the data.
func (n *inode) mayBuffer(ctx context.Context) bool {
	n.mu.Lock()
	may := n.rightsLocked().Has(coherence.BufferWrites)
	ask := !may && !n.c.cfg.Strict && !n.state.RecentlyShared(time.Now())
	n.mu.Unlock()
	if !ask {
		return may
	}
	n.register(ctx)
	return n.has(coherence.BufferWrites)
}

// shareFor serves a recall for another client's open. The dirty data is committed before that open
// returns, so that it cannot replace the other client's writes. A reader waits at most shareWait.
func (c *Client) shareFor(epoch uint64, i cfs.Ino, ack *wirepb.Ack, byWriter bool) {
	_, cached := c.local.attr(i)
	_, readLease := c.cache.Attr(i, c.leases.State().LeaseGen)
	c.cache.RecallAttr(i) // A reply in flight may say that the client is alone.
	n := c.inodes.find(i)
	if n == nil {
		c.leases.Acknowledge(epoch, ack)
		return
	}
	open := n.isOpen() || n.hasSharedDirtyData()
	n.mu.Lock()
	defer n.mu.Unlock()
	if cached && readLease && open { // The leader has not recalled that lease.
		n.state.KeepContent(epoch)
	}
	cached = cached || n.rightsLocked().Has(coherence.LeasedPages)
	active := n.isActiveLocked()
	a := n.state.RecallShare(coherence.Share{ByWriter: byWriter, Open: open, Written: n.isWrittenLocked(), Active: active, Cached: cached}, time.Now())
	if a.Has(coherence.DrainPages) {
		n.shares.pagesDrained = c.frontEnd.start(func(o Observer) { forgetFile(o, i, a) })
	}
	if a.Has(coherence.AckOpen) {
		ack.Kind = uint32(wire.AckOpen)
	}
	if !a.Has(coherence.AckWrites) {
		c.leases.Acknowledge(epoch, ack)
		return
	}
	if n.shares.flushing++; n.shares.flushing == 1 { // The leader repeats the recall.
		n.shares.deadline = time.Now().Add(shareWait)
	}
	ack.Kind, ack.Passive = uint32(wire.AckWrites), !active
	drained, deadline, done := n.shares.pagesDrained, n.shares.deadline, make(chan struct{})
	c.wg.Go(func() {
		defer close(done)
		if c.frontEnd.invalidateFor(i, a); byWriter && drained != nil { // This writes back mappings.
			c.frontEnd.await(drained, shareWait)
		}
		if err := session.RetryWhileFull(func() error { return n.flush(c.ctx) }); err != nil {
			c.log.Debug("failed to commit dirty data for another client's open", "ino", uint64(i), "err", err)
		}
		n.mu.Lock()
		n.shares.flushing--
		n.mu.Unlock()
	})
	c.wg.Go(func() {
		timer := time.NewTimer(time.Until(deadline))
		defer timer.Stop()
		if byWriter {
			timer.Stop()
		}
		select {
		case <-done:
		case <-timer.C:
		}
		c.leases.Acknowledge(epoch, ack)
	})
}
