// Package budget shares a limited amount of memory fairly among callers.
//
//	b := budget.New(size)
//	if err := b.Acquire(ctx, key, n); err != nil {
//		return err
//	}
//	defer b.Release(key, n)
//
// A transfer can hold its memory for hours, so the order of a queue alone is not enough: a caller
// must also leave some memory free for those that come later. Memory that is released goes to the
// waiting caller that holds the least, so busy callers converge on equal shares.
//
// A holder that acquires more can wait for itself, so contexts need a deadline.
package budget

import (
	"context"
	"errors"
	"slices"
	"sync"
)

const (
	// maxHeldPerFree is how many times the free memory one caller may hold. Alone, it gets 7/8.
	maxHeldPerFree = 7
	// maxWaiters bounds the waiting requests of one caller.
	maxWaiters = 1024
)

// ErrQueueFull means that too many requests of the caller are waiting.
var ErrQueueFull = errors.New("too many requests are waiting for memory")

// Budget is an amount of memory. It is safe for concurrent use.
type Budget struct {
	mu      sync.Mutex
	free    int64
	held    map[string]int64     // by caller; never 0
	waiting map[string][]*waiter // by caller, oldest first; never empty
}

type waiter struct {
	bytes   int64
	granted chan struct{}
}

// New returns a Budget of the given size.
func New(bytes int64) *Budget {
	return &Budget{free: bytes, held: map[string]int64{}, waiting: map[string][]*waiter{}}
}

// Acquire waits until a caller may have more memory. It returns ErrQueueFull or the error of ctx.
func (b *Budget) Acquire(ctx context.Context, caller string, bytes int64) error {
	w, err := b.takeOrQueue(caller, bytes)
	if w == nil {
		return err
	}
	select {
	case <-w.granted:
		return nil
	case <-ctx.Done():
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	i := slices.Index(b.waiting[caller], w)
	if i < 0 { // It was granted meanwhile.
		return nil
	}
	b.dequeueLocked(caller, i)
	b.grantLocked() // A smaller request may have been waiting behind it.
	return ctx.Err()
}

// takeOrQueue returns a waiter if the request has to wait.
func (b *Budget) takeOrQueue(caller string, bytes int64) (*waiter, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	switch queued := len(b.waiting[caller]); {
	case queued == 0 && b.takeLocked(caller, bytes):
		return nil, nil
	case queued >= maxWaiters:
		return nil, ErrQueueFull
	}
	w := &waiter{bytes, make(chan struct{})}
	b.waiting[caller] = append(b.waiting[caller], w)
	return w, nil
}

// Release returns memory that a caller has acquired.
func (b *Budget) Release(caller string, bytes int64) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.free += bytes
	b.held[caller] -= bytes
	if b.held[caller] == 0 {
		delete(b.held, caller)
	}
	b.grantLocked()
}

// takeLocked gives a caller memory, and reports whether its share allows that.
func (b *Budget) takeLocked(caller string, bytes int64) bool {
	if bytes > b.free || b.held[caller] > maxHeldPerFree*(b.free-bytes) {
		return false
	}
	b.free -= bytes
	b.held[caller] += bytes
	return true
}

// grantLocked serves waiters, starting with the caller that holds the least.
func (b *Budget) grantLocked() {
	for len(b.waiting) > 0 {
		var next string
		least := int64(-1)
		for caller := range b.waiting {
			if held := b.held[caller]; least < 0 || held < least {
				next, least = caller, held
			}
		}
		w := b.waiting[next][0]
		if !b.takeLocked(next, w.bytes) {
			return
		}
		b.dequeueLocked(next, 0)
		close(w.granted)
	}
}

func (b *Budget) dequeueLocked(caller string, i int) {
	b.waiting[caller] = slices.Delete(b.waiting[caller], i, i+1)
	if len(b.waiting[caller]) == 0 {
		delete(b.waiting, caller)
	}
}
