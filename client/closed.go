package client

import (
	"context"
	"slices"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client/internal/coherence"
	"github.com/claudefs/claudefs/client/internal/commitqueue"
	"github.com/claudefs/claudefs/client/internal/dirty"
)

// queueDelay is how long a change of names, or the data of a closed file, waits for others to share
// its commit.
const queueDelay = 50 * time.Millisecond

// closedData is the part of a file's dirty data that was written before a close. Later changes of
// names wait for its barrier.
type closedData struct {
	upTo    dirty.Mark
	barrier *commitqueue.Barrier
}

// closeData handles a close of the file. If that has the right to, it returns before the commit.
func (n *inode) closeData(ctx context.Context) error {
	if !n.has(coherence.BufferClose) {
		err := n.flush(ctx)
		if err != nil {
			n.markClosed()
		} else if !n.has(coherence.CloseBeforeName) {
			err = n.c.queue.Await(ctx, n.ino)
		}
		return err
	}
	if !n.markClosed() {
		return nil
	}
	// An interrupted wait is no failure, because the commit is queued.
	if err := n.c.queue.Throttle(ctx); cfs.KindOf(err) == cfs.NoSpace {
		return err
	}
	return nil
}

// markClosed orders the dirty data before all later changes of names, and schedules its commit. It
// reports whether there was any that no earlier call had marked.
func (n *inode) markClosed() bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.markClosedLocked()
}

func (n *inode) markClosedLocked() bool {
	d, q := &n.dirty, n.c.queue
	last, m := len(n.closes)-1, d.Mark()
	if n.truncated { // The file has no other copy of its data.
		n.truncated = false
		defer n.writeBackLocked(m, false)
	}
	hasBarrier := last >= 0 && n.closes[last].upTo == m
	if d.IsDone(m) || n.gone || hasBarrier {
		return false
	}
	risk := commitqueue.NeedsOthers
	if r := n.rightsLocked(); r.Has(coherence.BufferClose) {
		risk = commitqueue.Safe
	} else if r.Has(coherence.OwnEnd) {
		risk = commitqueue.MayBlock
	}
	switch {
	case last < 0:
		n.closes = []closedData{{m, q.Close(n.ino, n, d.BytesBetween(dirty.Mark{}, m), risk)}}
	case q.Extend(n.closes[last].barrier, risk):
		n.closes[last].upTo = m
		n.updateClosesLocked()
	default:
		n.closes = append(n.closes, closedData{m, q.Close(n.ino, n, d.BytesBetween(n.closes[last].upTo, m), risk)})
	}
	n.recordLocked(0)
	return true
}

// updateClosesLocked releases the barriers whose data is committed, and resizes the others.
func (n *inode) updateClosesLocked() {
	var from dirty.Mark
	n.closes = slices.DeleteFunc(n.closes, func(c closedData) bool {
		done := n.dirty.IsDone(c.upTo)
		if done {
			n.c.queue.Release(c.barrier, nil, nil)
		} else {
			n.c.queue.Resize(c.barrier, n.dirty.BytesBetween(from, c.upTo))
		}
		from = c.upTo
		return done
	})
}

// releaseClosesLocked releases all barriers, because their data is lost with an error, or deleted.
func (n *inode) releaseClosesLocked(lost error) {
	var users []cfs.User
	if lost != nil && len(n.closes) > 0 {
		users = n.users.writingUsers()
	}
	for _, c := range n.closes {
		n.c.queue.Release(c.barrier, lost, users)
	}
	n.closes = nil
}

// barriersLocked returns the inode's barriers for a commit, and how many of them that completes.
func (n *inode) barriersLocked(w *commit) (barriers []*commitqueue.Barrier, covered int) {
	if !w.plan.HasChanges() {
		return nil, 0
	}
	for _, c := range n.closes {
		barriers = append(barriers, c.barrier)
		if n.dirty.Completes(c.upTo) {
			covered++
		}
	}
	return barriers, covered
}

// startClosed starts to write back the data of barriers. Small files share stripes.
func (c *Client) startClosed(barriers []*commitqueue.Barrier) {
	var now, contested []*inode
	for _, b := range barriers {
		if n := b.Value.(*inode); n.returnsAtClose() {
			contested = append(contested, n)
		} else {
			now = append(now, n)
		}
	}
	c.commitClosed(now, false)
	if len(contested) > 0 {
		c.wg.Go(func() { c.returnContested(contested) })
	}
}

// returnsAtClose reports whether the lease is to be returned with the closed data. If the file is
// still open, its last close returns the lease.
func (n *inode) returnsAtClose() bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	wanted := n.state.Lease().Contested && n.state.State().IsExclusive()
	n.returning.atLastClose = wanted && n.isOpen()
	return wanted && !n.returning.atLastClose
}

func (c *Client) returnContested(inodes []*inode) {
	for _, n := range inodes { // first, so that the commits start together
		c.exclusive.freezeForRecall(n.ino)
	}
	c.queue.Together(func() { c.commitClosed(inodes, true) })
}

func (c *Client) commitClosed(inodes []*inode, returnLeases bool) {
	var pack packer
	for _, n := range inodes {
		n.mu.Lock()
		var closed dirty.Mark
		if len(n.closes) > 0 {
			closed = n.closes[len(n.closes)-1].upTo
		}
		n.expediteLocked()
		n.sealIntoLocked(&pack, closed, true)
		if returnLeases { // This precedes the commit, so that it is part of the same command.
			n.actLocked(n.state.Return())
		}
		n.advanceLocked()
		n.mu.Unlock()
	}
	pack.start(c)
}
