package cfs

import (
	"context"
	"errors"
	"testing"
)

func TestContextError(t *testing.T) {
	canceled, cancel := context.WithCancel(t.Context())
	cancel()
	expired, cancel := context.WithTimeout(t.Context(), 0)
	defer cancel()
	for want, ctx := range map[Kind]context.Context{Canceled: canceled, Timeout: expired} {
		if err := ContextError(ctx, "read"); KindOf(err) != want || !errors.Is(err, ctx.Err()) {
			t.Errorf("got %v, want kind %s and cause %v", err, want.Name(), ctx.Err())
		}
	}
}
