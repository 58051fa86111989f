package cfs

import (
	"context"
	"errors"
)

// ContextKind returns Timeout if err is context.DeadlineExceeded, and otherwise Canceled.
func ContextKind(err error) Kind {
	if errors.Is(err, context.DeadlineExceeded) {
		return Timeout
	}
	return Canceled
}

// ContextError returns the error of an operation whose context is done. It wraps ctx.Err().
func ContextError(ctx context.Context, op string) error {
	return E(op, ContextKind(ctx.Err()), ctx.Err())
}
