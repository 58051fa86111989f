package client

import (
	"context"
	"errors"
	"time"

	"github.com/claudefs/claudefs/client/internal/coherence"
	"github.com/claudefs/claudefs/internal/ctxtime"
)

// contactPoll is how often a wait checks that the leader still confirms heartbeats.
const contactPoll = 100 * time.Millisecond

var errNoContact = errors.New("the leader does not answer")

// whileInContact returns a context that ends with errNoContact once heartbeats are late.
func (c *core) whileInContact(ctx context.Context) (_ context.Context, stop func()) {
	ctx, cancel := context.WithCancelCause(ctx)
	go func() {
		for ctx.Err() == nil && !c.leases.State().IsLate(c.leases.Now()) {
			ctxtime.Sleep(ctx, contactPoll)
		}
		cancel(errNoContact)
	}()
	return ctx, func() { cancel(nil) }
}

// commitStores commits written-back pages of a mapping, unless they may be buffered.
//
// During an outage it leaves them dirty and returns. The kernel waits for write-back
// uninterruptibly, so a killed process could not exit otherwise. The calls that promise visibility
// or durability (msync, fsync, close and unlocking) wait for the commit by themselves.
func (f *File) commitStores(ctx context.Context, at *spot) error {
	if f.n.has(coherence.BufferWrites) {
		return nil
	}
	ctx, stop := f.c.whileInContact(ctx)
	defer stop()
	if f.n.mayBuffer(ctx) {
		return nil
	}
	if err := f.n.sync(ctx); err != nil && !errors.Is(context.Cause(ctx), errNoContact) {
		return err
	}
	return f.n.errorDuring(at)
}
