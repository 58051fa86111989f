package session

import (
	"context"
	"sync"

	"github.com/claudefs/claudefs/client/internal/ctxsync"
	"github.com/claudefs/claudefs/internal/invariants"
)

// window issues increasing numbers and tracks the lowest unsettled one. That is the low-water mark
// for sequence numbers, and the floor for stripe IDs.
type window struct {
	mu       sync.Mutex
	next     uint64
	low      uint64
	settled  map[uint64]struct{} // settled numbers above low
	advanced chan struct{}       // closed when low increases; nil if no goroutine waits
}

func newWindow(first uint64) *window {
	return &window{next: first, low: first, settled: map[uint64]struct{}{}}
}

// peek returns the number that take would.
func (w *window) peek() uint64 {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.next
}

// take hands out the next number.
func (w *window) take() uint64 {
	w.mu.Lock()
	defer w.mu.Unlock()
	n := w.next
	w.next++
	return n
}

// takeWithin is like take, but waits until the number is less than bound above the lowest.
func (w *window) takeWithin(ctx context.Context, bound uint64) (uint64, error) {
	for {
		w.mu.Lock()
		if w.next-w.low < bound {
			n := w.next
			w.next++
			w.mu.Unlock()
			return n, nil
		}
		if w.advanced == nil {
			w.advanced = make(chan struct{})
		}
		rose := w.advanced
		w.mu.Unlock()
		select {
		case <-rose:
		case <-ctx.Done():
			return 0, ctxsync.Error(ctx, "command")
		}
	}
}

// lowest returns the lowest unsettled number.
func (w *window) lowest() uint64 {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.low
}

// settle records that n is no longer in use.
func (w *window) settle(n uint64) {
	w.mu.Lock()
	defer w.mu.Unlock()
	invariants.Check(n < w.next, "settled %d, but the next number is %d", n, w.next)
	if n != w.low {
		if n > w.low {
			w.settled[n] = struct{}{}
		}
		return
	}
	if w.advanced != nil {
		close(w.advanced)
		w.advanced = nil
	}
	for w.low++; ; w.low++ {
		if _, ok := w.settled[w.low]; !ok {
			return
		}
		delete(w.settled, w.low)
	}
}
