// Package ctxtime provides a sleep and a ticker that a context can interrupt.
package ctxtime

import (
	"context"
	"time"
)

// Sleep waits for d and returns nil, or returns ctx.Err() if ctx is done first.
func Sleep(ctx context.Context, d time.Duration) error {
	select {
	case <-time.After(d):
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// Every calls fn on each tick of a time.Ticker, until ctx is done.
func Every(ctx context.Context, period time.Duration, fn func(now time.Time)) {
	tick := time.NewTicker(period)
	defer tick.Stop()
	for {
		select {
		case now := <-tick.C:
			fn(now)
		case <-ctx.Done():
			return
		}
	}
}
