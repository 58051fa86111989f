package control

import (
	"context"
	"errors"
	"log/slog"
	"time"

	"github.com/claudefs/claudefs/cfs"
)

// ErrStopped is returned by Loop.Do if the loop stopped before it ran the function.
var ErrStopped = errors.New("the control loop has stopped")

// Task is one periodic step of the control loop. After an error it runs again in the next round.
type Task = func(context.Context) error

// LoopConfig configures a Loop. All fields are required.
type LoopConfig struct {
	Interval time.Duration // between rounds
	// OnStall is called before a round that starts more than MaxDelay late, which means that the
	// process was not running. Time spent in tasks does not count.
	OnStall  func(delay time.Duration)
	MaxDelay time.Duration
	Logger   *slog.Logger
}

// Loop runs tasks and administrative changes, one at a time. Data that only they modify cannot
// change between a task's read and its proposal.
type Loop struct {
	cfg   LoopConfig
	ctx   context.Context
	wake  chan struct{}
	calls chan func()
}

// NewLoop returns a loop that stops when ctx is done.
func NewLoop(ctx context.Context, cfg LoopConfig) *Loop {
	return &Loop{cfg: cfg, ctx: ctx, wake: make(chan struct{}, 1), calls: make(chan func())}
}

// Wake starts the next round early. It never blocks.
func (l *Loop) Wake() {
	select {
	case l.wake <- struct{}{}:
	default:
	}
}

// Do runs fn between two rounds and returns its result. fn gets the loop's context, so once it has
// started it completes even if the caller gives up: later tasks must see its changes.
func (l *Loop) Do(ctx context.Context, op string, fn Task) error {
	done := make(chan error, 1)
	select {
	case l.calls <- func() { done <- fn(l.ctx) }:
	case <-l.ctx.Done():
		return ErrStopped
	case <-ctx.Done():
		return cfs.E(op, cfs.ContextKind(ctx.Err()), ctx.Err())
	}
	select {
	case err := <-done:
		return err
	case <-ctx.Done():
		return cfs.E(op, cfs.ContextKind(ctx.Err()), ctx.Err())
	}
}

// Run runs rounds of the tasks until the loop stops.
func (l *Loop) Run(tasks ...Task) {
	tick := time.NewTicker(l.cfg.Interval)
	defer tick.Stop()
	for {
		idleSince := time.Now()
		select {
		case <-l.ctx.Done():
			return
		case <-tick.C:
		case <-l.wake:
		case call := <-l.calls:
			call()
			idleSince = time.Now()
		}
		if delay := time.Since(idleSince) - l.cfg.Interval; delay > l.cfg.MaxDelay {
			l.cfg.OnStall(delay)
		}
		l.round(tasks)
	}
}

// round runs each task once. A failed task skips the others only if its error EndsRound.
func (l *Loop) round(tasks []Task) {
	for _, task := range tasks {
		err := task(l.ctx)
		if l.ctx.Err() != nil {
			return
		}
		if err != nil {
			l.cfg.Logger.Warn("leader task failed and will be retried", "err", err)
		}
		if EndsRound(err) {
			return
		}
	}
}

// EndsRound reports whether an error means that no command can be committed now.
func EndsRound(err error) bool {
	k := cfs.KindOf(err)
	return k == cfs.NotLeader || k == cfs.Unavailable || k == cfs.Closed
}
