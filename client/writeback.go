package client

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/claudefs/claudefs/client/internal/coherence"
	"github.com/claudefs/claudefs/internal/invariants"
)

// runWriteBack commits old dirty data and returns idle leases, until the client ends.
func (c *Client) runWriteBack() {
	tick := time.NewTicker(coherence.MaxDirtyAge / 5)
	defer tick.Stop()
	for {
		select {
		case <-c.ctx.Done():
			return
		case <-c.memory.short:
			c.sealTogether(fullestInodes(c.inodes.all(), int(c.memory.limit/4*3)))
		case <-c.memory.pressure:
			c.sealTogether(c.inodes.all())
		case <-c.exclusive.crowded:
			c.exclusive.returnOldest()
		case now := <-tick.C:
			for _, n := range c.inodes.all() {
				c.exclusive.age(n, now)
			}
			c.locks.ReturnIdle(now)
		}
	}
}

// fullestInodes returns the inodes to seal so that the open chunks of the others hold at most keep
// bytes of memory. It takes those with the most open data, which make the largest stripes.
func fullestInodes(all []*inode, keep int) (seal []*inode) {
	type usage struct {
		n            *inode
		data, memory int
	}
	var open []usage
	for _, n := range all {
		u := usage{n: n}
		n.mu.Lock()
		for _, k := range n.dirty.chunks {
			if k.state == chunkOpen {
				u.data, u.memory = u.data+k.n, u.memory+k.slab.size()
			}
		}
		n.mu.Unlock()
		if u.memory > 0 {
			open = append(open, u)
		}
	}
	slices.SortStableFunc(open, func(a, b usage) int { return cmp.Compare(a.data, b.data) })
	for _, u := range open {
		if keep -= u.memory; keep < 0 {
			seal = append(seal, u.n)
		}
	}
	return seal
}

// flushAll commits everything, and returns the first error. If leave is set, it also returns all
// exclusive leases.
func (c *Client) flushAll(ctx context.Context, leave bool) error {
	all := c.inodes.all()
	for i := range all {
		all[i] = c.open(all[i].ino) // It keeps its error for this caller. The entry may be a new one.
	}
	if c.sealTogether(all); leave {
		for _, n := range all {
			n.startReturn()
		}
	}
	first := c.queue.AwaitAll(ctx)
	for _, n := range all {
		err := n.flush(ctx)
		if err == nil && leave {
			err = n.awaitReturn(ctx)
		}
		if err == nil {
			err = n.takeError()
		}
		if first == nil {
			first = err
		}
		c.release(n)
	}
	return first
}

// checkWriteBackLocked asserts the invariants of the package doc.
func (n *inode) checkWriteBackLocked() {
	d, previous := &n.dirty, &chunk{state: chunkCommitting, ranged: true}
	for _, k := range d.chunks {
		invariants.Check(previous.seq < k.seq && k.state != chunkDropped && k.slab != nil, "inode %d: chunk %d after %d is in state %d", n.ino, k.seq, previous.seq, k.state)
		invariants.Check(k.state != chunkCommitting || n.commit != nil && previous.state == chunkCommitting, "inode %d: chunk %d commits out of order", n.ino, k.seq)
		invariants.Check(previous.ranged || !k.ranged, "inode %d: ranged chunk %d follows one that is not", n.ino, k.seq)
		previous = k
	}
	invariants.Check(d.changesDone == d.changes || d.changesDone < d.changes && d.hasAttrs(),
		"inode %d: %d of %d attribute changes are done, and none is left", n.ino, d.changesDone, d.changes)
	invariants.Check(n.queued.ops >= 0, "inode %d has %d queued operations", n.ino, n.queued.ops)
}
