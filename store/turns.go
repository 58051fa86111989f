package store

import (
	"context"
	"slices"
	"sync"
)

// urgency orders repairs. It is the number of shards that a stripe can still lose, so lower values
// come first.
type urgency int

// turns is a counting semaphore that serves the most urgent waiter first, and equally urgent ones
// in order of arrival.
type turns struct {
	mu      sync.Mutex
	free    int
	waiters []*turnWaiter // at most one for each goroutine that walks a slot or a repair queue
}

type turnWaiter struct {
	urgency urgency
	granted chan struct{}
}

func newTurns(n int) *turns { return &turns{free: n} }

// acquire waits for a turn. It returns false if ctx ends first.
func (t *turns) acquire(ctx context.Context, u urgency) bool {
	t.mu.Lock()
	if t.free > 0 {
		t.free--
		t.mu.Unlock()
		return true
	}
	w, at := &turnWaiter{u, make(chan struct{})}, len(t.waiters)
	for at > 0 && t.waiters[at-1].urgency > u {
		at--
	}
	t.waiters = slices.Insert(t.waiters, at, w)
	t.mu.Unlock()
	select {
	case <-w.granted:
		return true
	case <-ctx.Done():
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if at := slices.Index(t.waiters, w); at >= 0 {
		t.waiters = slices.Delete(t.waiters, at, at+1)
		return false
	}
	return true // The turn was granted meanwhile.
}

// release ends a turn.
func (t *turns) release() {
	t.mu.Lock()
	defer t.mu.Unlock()
	if len(t.waiters) == 0 {
		t.free++
		return
	}
	close(t.waiters[0].granted)
	t.waiters = slices.Delete(t.waiters, 0, 1)
}
