package ctxtime

import (
	"context"
	"slices"
	"testing"
	"time"

	"github.com/claudefs/claudefs/internal/testkit"
)

func TestSleep(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		start := time.Now()
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		if err := Sleep(ctx, time.Second); err != nil || time.Since(start) != time.Second {
			t.Errorf("a full sleep returned %v after %v", err, time.Since(start))
		}
		if err := Sleep(ctx, time.Hour); err != context.DeadlineExceeded || time.Since(start) != time.Minute {
			t.Errorf("an interrupted sleep returned %v after %v", err, time.Since(start))
		}
	})
}

func TestEvery(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), 2500*time.Millisecond)
		defer cancel()
		start := time.Now()
		var got []time.Duration
		Every(ctx, time.Second, func(now time.Time) { got = append(got, now.Sub(start)) })
		if want := []time.Duration{time.Second, 2 * time.Second}; !slices.Equal(got, want) {
			t.Errorf("called after %v, want %v", got, want)
		}
	})
}
