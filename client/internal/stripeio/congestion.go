package stripeio

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client/internal/ctxsync"
)

const (
	// minFlightBytes is the smallest and the initial flightWindow: the shards of one full stripe.
	minFlightBytes = 6 * cfs.MaxShardSize
	maxFlightBytes = 1 << 30
	// targetLatency is the time that a transfer may take before its window shrinks.
	targetLatency = time.Second

	// A byteBudget earns 1/budgetParts of the bytes that succeed, and saves up to maxBudgetBytes.
	budgetParts    = 20
	maxBudgetBytes = 128 << 20
)

// flightWindow limits the bytes in flight to about what the path delivers in targetLatency. More
// would only fill the queues of the network and the buffers of the servers. The zero value is ready
// for use.
type flightWindow struct {
	mu       sync.Mutex
	extra    int // the limit beyond minFlightBytes
	inFlight int
	lastEnd  time.Time
	waiters  []*flightWaiter // oldest first
}

type flightWaiter struct {
	bytes    int
	admitted chan struct{}
}

// acquire waits until n more bytes may be in flight. Small transfers never wait.
func (w *flightWindow) acquire(ctx context.Context, n int) error {
	if n <= maxSmallFetch {
		return nil
	}
	w.mu.Lock()
	if w.inFlight == 0 && time.Since(w.lastEnd) > targetLatency {
		w.extra = 0 // Other clients may be starting too.
	}
	if len(w.waiters) == 0 && w.takeLocked(n) {
		w.mu.Unlock()
		return nil
	}
	me := &flightWaiter{n, make(chan struct{})}
	w.waiters = append(w.waiters, me)
	w.mu.Unlock()
	select {
	case <-me.admitted:
		return nil
	case <-ctx.Done():
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	if i := slices.Index(w.waiters, me); i >= 0 {
		w.waiters = slices.Delete(w.waiters, i, i+1)
	} else {
		w.inFlight -= n
	}
	w.admitLocked()
	return ctxsync.Error(ctx, "wait for the network")
}

// release ends a transfer that began at start. A failure says nothing about the path's rate.
func (w *flightWindow) release(n int, start time.Time, err error) {
	if n <= maxSmallFetch {
		return
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	switch w.lastEnd = time.Now(); {
	case err != nil:
	case w.lastEnd.Sub(start) > targetLatency:
		w.extra = max(0, min(w.extra, w.inFlight)-n/2)
	case w.lastEnd.Sub(start) < targetLatency/2:
		w.extra = min(w.extra+2*n, maxFlightBytes)
	}
	w.inFlight -= n
	w.admitLocked()
}

func (w *flightWindow) takeLocked(n int) bool {
	fits := w.inFlight < minFlightBytes+w.extra
	if fits {
		w.inFlight += n
	}
	return fits
}

func (w *flightWindow) admitLocked() {
	for len(w.waiters) > 0 && w.takeLocked(w.waiters[0].bytes) {
		close(w.waiters[0].admitted)
		w.waiters = w.waiters[1:]
	}
}

// byteBudget limits redundant transfers to a share of the useful ones, so that they cannot cause
// the congestion that they respond to.
type byteBudget struct{ balance atomic.Int64 }

// earn credits a useful transfer of n bytes.
func (b *byteBudget) earn(n int) { b.add(n / budgetParts) }

func (b *byteBudget) add(n int) {
	if b.balance.Load() < maxBudgetBytes {
		b.balance.Add(int64(n))
	}
}

// spend takes n bytes, if the budget has them.
func (b *byteBudget) spend(n int) bool {
	for have := b.balance.Load(); have >= int64(n); have = b.balance.Load() {
		if b.balance.CompareAndSwap(have, have-int64(n)) {
			return true
		}
	}
	return false
}
