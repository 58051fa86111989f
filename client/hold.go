package client

import (
	"context"
	"sync"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client/internal/commitqueue"
)

// maxHoldsTold bounds what one command tells: the cluster takes no more operations at once.
const maxHoldsTold = 256

// holds are inodes without a name that were open here and are not any more. The cluster keeps them until it is told: many at a
// time, since a process that ends may have had thousands, and nobody waits for it.
type holds struct {
	mu    sync.Mutex
	queue []hold
	idle  chan struct{} // closed when all is told; nil: nothing is being told
	// interrupted are the inodes whose release had to wait when the client ended.
	interrupted []cfs.Ino
}

type hold struct {
	ino  cfs.Ino
	over func() // called when the cluster knows, or will not be told
}

// giveUpHold releases an inode without a name. If its creation or removal is still queued, as for a
// temporary file, the release joins that command.
func (c *Client) giveUpHold(i cfs.Ino, over func()) {
	if c.queue.Affects(i) {
		e := &commitqueue.Entry{
			Session: c.sessions.Current(), NoCred: true, Ops: []cfs.Op{{Kind: cfs.OpRelease, Ino: i}}, Inodes: []cfs.Ino{i}, Victim: i, Value: hold{i, over},
		}
		if c.queue.Push(e, func() bool { return true }) {
			return
		}
	}
	c.sendRelease(i, over)
}

// released handles the outcome of a queued release.
func (c *Client) released(h hold, err error) {
	if err != nil {
		c.sendRelease(h.ino, h.over)
		return
	}
	c.cache.EvictAttr(h.ino)
	h.over()
}

// sendRelease releases an inode in the background, together with others.
func (c *Client) sendRelease(i cfs.Ino, over func()) {
	h := &c.holds
	h.mu.Lock()
	defer h.mu.Unlock()
	h.queue = append(h.queue, hold{i, over})
	if h.idle == nil {
		h.idle = make(chan struct{})
		c.wg.Go(c.tellHolds)
	}
}

// tellHolds tells the cluster until there is nothing to tell.
func (c *Client) tellHolds() {
	for batch := c.holds.take(); batch != nil; batch = c.holds.take() {
		ops := make([]cfs.Op, len(batch))
		for i := range batch {
			ops[i] = cfs.Op{Kind: cfs.OpRelease, Ino: batch[i].ino}
		}
		if _, err := c.do(c.ctx, cfs.Cred{}, ops...); err != nil && c.ctx.Err() == nil {
			c.log.Warn("failed to release unlinked files; their space is freed when the session ends", "inodes", len(ops), "err", err)
		}
		for i := range batch {
			if c.ctx.Err() != nil {
				c.holds.interrupt(batch[i].ino)
			}
			batch[i].over()
		}
	}
}

// take is what the next command tells; nil for nothing.
func (h *holds) take() []hold {
	h.mu.Lock()
	defer h.mu.Unlock()
	batch := h.queue[:min(len(h.queue), maxHoldsTold)]
	if h.queue = h.queue[len(batch):]; len(batch) == 0 {
		h.queue = nil
		close(h.idle)
		h.idle = nil
		return nil
	}
	return batch
}

// sending reports whether releases are queued or in flight.
func (h *holds) sending() bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.idle != nil
}

// interrupt leaves the release of an inode to a client that resumes the session.
func (h *holds) interrupt(i cfs.Ino) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.interrupted = append(h.interrupted, i)
}

// wait waits until the cluster has been told of all, or ctx ends: the rest goes with the session.
func (h *holds) wait(ctx context.Context) {
	h.mu.Lock()
	idle := h.idle
	h.mu.Unlock()
	if idle == nil {
		return
	}
	select {
	case <-idle:
	case <-ctx.Done():
	}
}
