package simkernel

import (
	"context"
	"time"
)

type undelayedKey struct{}

// Undelayed returns a context for system calls whose requests and replies are never delayed.
func Undelayed(ctx context.Context) context.Context {
	return context.WithValue(ctx, undelayedKey{}, true)
}

// pickDelay returns how long a thread waits for a CPU.
func (t *thread) pickDelay(longest time.Duration) time.Duration {
	if longest == 0 || t.ctx.Value(undelayedKey{}) != nil || t.rng.IntN(4) > 0 {
		return 0
	}
	return time.Duration(t.rng.Int64N(int64(longest)))
}

// sleep waits for a CPU.
func (t *thread) sleep(delay time.Duration) {
	if delay > 0 {
		t.mu.Unlock()
		time.Sleep(delay)
		t.mu.Lock()
	}
}
