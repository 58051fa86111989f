package client

import (
	"context"
)

// turn is a mutex that can be waited for with a context, so it may be held across a request.
type turn chan struct{}

func newTurn() turn { return make(turn, 1) }

func (t turn) take(ctx context.Context) error {
	select {
	case t <- struct{}{}:
		return nil
	case <-ctx.Done():
		return ctxError("wait", ctx)
	}
}

func (t turn) done() { <-t }
