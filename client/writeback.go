package client

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/claudefs/claudefs/client/internal/coherence"
)

// runWriteBack commits old dirty data and returns idle leases, until the client ends.
func (c *Client) runWriteBack() {
	tick := time.NewTicker(coherence.MaxDirtyAge / 5)
	defer tick.Stop()
	reporter := memoryReporter{onChange: c.cfg.OnDirtyMemory}
	defer reporter.report(0)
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
			reporter.report(c.memory.inUse())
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
		for _, k := range n.dirty.Open() {
			u.data += k.Len()
			u.memory += chunkOf(k).slab.cost()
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
