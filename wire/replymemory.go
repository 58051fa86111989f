package wire

import (
	"bytes"
	"cmp"
	"context"
	"math"
	"sync/atomic"

	"github.com/claudefs/claudefs/cfs"
	"golang.org/x/sync/semaphore"
)

const (
	// Reply memory is scarce once more than 1/scarceShare of it is reserved.
	scarceShare = 4
	// scarceWeight divides the window of each connection while reply memory is scarce.
	scarceWeight = 4
)

// replyMemory accounts for a server's replies from Request.Room until they are written.
//
// It keeps slow readers from starving other peers in two ways. The connections' windows shrink
// long before the memory runs out. And replies may pin only a part of the handler's buffers:
// further ones are copied to the heap.
type replyMemory struct {
	limit, pinLimit  int64
	free             *semaphore.Weighted
	reserved, pinned atomic.Int64
}

// newReplyMemory treats a limit of zero as no limit.
func newReplyMemory(limit, pinLimit int64) *replyMemory {
	limit = max(cmp.Or(limit, math.MaxInt64), MaxPayload)
	return &replyMemory{limit: limit, pinLimit: cmp.Or(pinLimit, math.MaxInt64), free: semaphore.NewWeighted(limit)}
}

// replyWindow is one connection's part of a replyMemory.
type replyWindow struct {
	memory *replyMemory
	free   *semaphore.Weighted
	// head is held by the oldest waiting request, so that a request's weight is chosen only when it
	// is next.
	head *semaphore.Weighted
}

func (m *replyMemory) newWindow() replyWindow {
	return replyWindow{memory: m, free: semaphore.NewWeighted(answerBytes), head: semaphore.NewWeighted(1)}
}

// replyCharge is what one reply holds of its window, the reply memory and the handler's buffers.
type replyCharge struct{ window, reserved, pinned int64 }

// reserve waits for n bytes, and adds them to c. The caller must release c even after an error.
func (w *replyWindow) reserve(ctx context.Context, c *replyCharge, n int64) error {
	if err := w.head.Acquire(ctx, 1); err != nil {
		return err
	}
	defer w.head.Release(1)
	m, weight := w.memory, n
	if m.reserved.Load() > m.limit/scarceShare {
		weight = min(n*scarceWeight, answerBytes)
	}
	if err := w.free.Acquire(ctx, weight); err != nil {
		return err
	}
	c.window += weight
	if err := m.free.Acquire(ctx, n); err != nil {
		return err
	}
	c.reserved += n
	m.reserved.Add(n)
	return nil
}

// pinOrCopy charges the buffer of resp to c. If too many are pinned, it copies the payload and
// releases the buffer instead.
func (w *replyWindow) pinOrCopy(c *replyCharge, resp *Response) {
	if c.reserved == 0 || resp.Done == nil {
		return
	}
	m, n := w.memory, c.reserved+cfs.BlockSize // A buffer has a block of headroom.
	if m.pinned.Add(n) <= m.pinLimit {
		c.pinned = n
		return
	}
	m.pinned.Add(-n)
	resp.Payload = [][]byte{bytes.Join(resp.Payload, nil)}
	resp.Done()
	resp.Done = nil
}

func (w *replyWindow) release(c replyCharge) {
	if c.window == 0 {
		return
	}
	w.memory.pinned.Add(-c.pinned)
	w.memory.reserved.Add(-c.reserved)
	w.memory.free.Release(c.reserved)
	w.free.Release(c.window)
}
