package client

import (
	"context"
	"slices"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client/internal/coherence"
	"github.com/claudefs/claudefs/client/internal/commitqueue"
	"github.com/claudefs/claudefs/internal/loss"
)

// queueDelay is how long a change of names, or the data of a closed file, waits for others to share
// its commit.
const queueDelay = 50 * time.Millisecond

// closedData is the part of a file's dirty data that was written before a close. Later changes of
// names wait for its barrier.
type closedData struct {
	upTo    dirtyMark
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
	last, m := len(n.closes)-1, d.mark()
	if d.truncated { // The file has no other copy of its data.
		d.truncated = false
		defer n.writeBackLocked(anyChunk, false)
	}
	if d.isDone(m) || n.gone || last >= 0 && n.closes[last].upTo == m {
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
		n.closes = []closedData{{m, q.Close(n.ino, n, d.bytesBetween(0, m.seq), risk)}}
	case q.Extend(n.closes[last].barrier, risk):
		n.closes[last].upTo = m
		n.updateClosesLocked()
	default:
		n.closes = append(n.closes, closedData{m, q.Close(n.ino, n, d.bytesBetween(n.closes[last].upTo.seq, m.seq), risk)})
	}
	n.recordLocked(0)
	return true
}

// updateClosesLocked releases the barriers whose data is committed, and resizes the others.
func (n *inode) updateClosesLocked() {
	from := uint64(0)
	n.closes = slices.DeleteFunc(n.closes, func(c closedData) bool {
		done := n.dirty.isDone(c.upTo)
		if done {
			n.c.queue.Release(c.barrier, nil, nil)
		} else {
			n.c.queue.Resize(c.barrier, n.dirty.bytesBetween(from, c.upTo.seq))
		}
		from = c.upTo.seq
		return done
	})
}

// releaseClosesLocked releases all barriers, because their data is lost with an error, or deleted.
func (n *inode) releaseClosesLocked(lost error) {
	var users []cfs.User
	if lost != nil && len(n.closes) > 0 {
		// The ledger comes first, so that a marker meets either the barrier or the entry.
		dirs := markerDirs(n.ino, n.c.salvage.knownLink)
		n.c.ledger.Record(loss.Incident{Inodes: []cfs.Ino{n.ino}, Data: true, Dirs: dirs, Closed: true, Writers: n.users.writers(), Cause: lost})
		users = n.users.writingUsers()
	}
	for _, c := range n.closes {
		n.c.queue.Release(c.barrier, lost, users)
	}
	n.closes = nil
}

// barriersLocked returns the inode's barriers for a commit, and how many of them that completes.
func (n *inode) barriersLocked(w *commit) (barriers []*commitqueue.Barrier, covered int) {
	d := &n.dirty
	if w.Ops[0].Kind == cfs.OpSurrender {
		return nil, 0
	}
	changes := d.changesDone
	if w.hasAttrs {
		changes = d.changesSent
	}
	for _, c := range n.closes {
		barriers = append(barriers, c.barrier)
		unsent := func(k *chunk) bool { return k.seq <= c.upTo.seq && k.state != chunkCommitting }
		if c.upTo.changes <= changes && !slices.ContainsFunc(d.chunks, unsent) {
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
		closed := func(k *chunk) bool { return len(n.closes) > 0 && k.seq <= n.closes[len(n.closes)-1].upTo.seq }
		n.expediteLocked()
		if pack.takeLocked(n, closed); returnLeases {
			n.actLocked(n.state.Return()) // in the same command
		}
		n.writeBackLocked(closed, true)
		n.mu.Unlock()
	}
	pack.start(c)
}
