package control

import (
	"context"
	"errors"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/ctxtime"
	"github.com/claudefs/claudefs/internal/testkit"
)

func newTestLoop(t *testing.T) (*Loop, context.CancelFunc) {
	ctx, cancel := context.WithCancel(t.Context())
	return NewLoop(ctx, LoopConfig{
		Interval: time.Second, MaxDelay: time.Second, Logger: slog.New(slog.DiscardHandler),
		OnStall: func(delay time.Duration) { t.Errorf("the loop reported a stall of %v", delay) },
	}), cancel
}

func TestRoundContinuesAfterRejection(t *testing.T) {
	l, cancel := newTestLoop(t)
	for _, test := range []struct {
		err  error
		want int
	}{
		{nil, 3},
		{cfs.E("propose", cfs.Invalid, nil), 3},
		{cfs.E("propose", cfs.Conflict, nil), 3},
		{cfs.E("propose", cfs.Overloaded, nil), 3},
		{cfs.E("propose", cfs.NotLeader, nil), 2},
		{cfs.E("propose", cfs.Unavailable, nil), 2},
	} {
		ran := 0
		task := func(context.Context) error { ran++; return nil }
		l.round([]Task{task, func(context.Context) error { ran++; return test.err }, task})
		if ran != test.want {
			t.Errorf("%v: %d tasks ran, want %d", test.err, ran, test.want)
		}
	}
	cancel()
	l.round([]Task{func(context.Context) error { return errors.New("ended") }, func(context.Context) error {
		t.Error("a task ran after the loop stopped")
		return nil
	}})
}

func TestSlowTaskIsNotAStall(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		l, cancel := newTestLoop(t)
		rounds := 0
		l.Run(func(context.Context) error {
			time.Sleep(time.Minute)
			if rounds++; rounds == 3 {
				cancel()
			}
			return nil
		})
	})
}

func TestDoOutlivesItsCaller(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		l, stop := newTestLoop(t)
		go l.Run()
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		result := make(chan error)
		err := l.Do(ctx, "test", func(ctx context.Context) error {
			result <- ctxtime.Sleep(ctx, time.Minute)
			return nil
		})
		if inner := <-result; !errors.Is(err, cfs.Timeout) || inner != nil {
			t.Errorf("Do = %v and its function returned %v, want a timeout and nil", err, inner)
		}
		stop()
		synctest.Wait()
		if err := l.Do(t.Context(), "test", nil); !errors.Is(err, ErrStopped) {
			t.Errorf("Do on a stopped loop = %v", err)
		}
	})
}
