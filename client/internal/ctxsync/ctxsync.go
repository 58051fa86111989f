// Package ctxsync has the synchronization helpers that the parts of the client share.
package ctxsync

import (
	"context"

	"github.com/claudefs/claudefs/cfs"
)

// Error returns the error of an operation whose context has ended.
func Error(ctx context.Context, op string) error {
	return cfs.E(op, cfs.ContextKind(ctx.Err()), ctx.Err())
}

// Signal wakes the receiver of a channel of capacity 1, without blocking.
func Signal(ch chan struct{}) {
	select {
	case ch <- struct{}{}:
	default:
	}
}

// Mutex is a mutex that can be waited for with a context, so it may be held across a request.
type Mutex chan struct{}

// NewMutex returns an unlocked Mutex.
func NewMutex() Mutex { return make(Mutex, 1) }

// Lock locks the mutex, unless ctx ends first.
func (t Mutex) Lock(ctx context.Context) error {
	select {
	case t <- struct{}{}:
		return nil
	case <-ctx.Done():
		return Error(ctx, "wait")
	}
}

// Unlock unlocks the mutex.
func (t Mutex) Unlock() { <-t }
