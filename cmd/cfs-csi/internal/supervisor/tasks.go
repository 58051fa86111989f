package supervisor

import (
	"context"
	"errors"
	"log/slog"
	"time"

	"github.com/claudefs/claudefs/cmd/cfs-csi/internal/generation"
)

// The pause between two attempts doubles within these bounds while they fail.
const (
	minPause = 250 * time.Millisecond
	maxPause = 5 * time.Second
)

// job is a series of tasks of which one runs at a time, with pauses after failures.
type job struct {
	running  bool
	attempts int  // that have ended
	failed   bool // the last one has
	pause    time.Duration
	retryAt  time.Time
}

func (j *job) postpone() {
	j.pause = min(max(2*j.pause, minPause), maxPause)
	j.retryAt = time.Now().Add(j.pause)
}

// tasks runs functions in the background, and their completions on the goroutine that owns it.
type tasks struct {
	ctx      context.Context // ends at stop
	cancel   context.CancelFunc
	log      *slog.Logger
	results  chan func()
	running  int
	stopping bool
	wakeAt   time.Time // the earliest retry that start has refused since the last await, or zero
}

func newTasks(ctx context.Context, log *slog.Logger) *tasks {
	t := &tasks{log: log, results: make(chan func())}
	t.ctx, t.cancel = context.WithCancel(context.WithoutCancel(ctx))
	return t
}

// run calls work in the background. A later await or stop calls done with its result.
func (t *tasks) run(work func(context.Context) error, done func(error)) {
	t.running++
	go func() {
		err := work(t.ctx)
		t.results <- func() { t.running--; done(err) }
	}()
}

// start is like run, but does nothing while the job runs or pauses. It logs a failure.
func (t *tasks) start(j *job, failure string, work func(context.Context) error, done func(error)) {
	if j.running {
		return
	}
	if time.Now().Before(j.retryAt) {
		if t.wakeAt.IsZero() || j.retryAt.Before(t.wakeAt) {
			t.wakeAt = j.retryAt
		}
		return
	}
	j.running = true
	t.run(work, func(err error) {
		j.running, j.failed = false, err != nil
		if j.attempts++; err == nil {
			j.pause = 0
		} else if j.postpone(); !t.stopping && !errors.Is(err, generation.ErrLocked) {
			t.log.Error(failure, "err", err, "retry_in", j.pause)
		}
		done(err)
	})
}

// await returns when it has completed a task, a retry is due, limit has passed or ctx ends.
func (t *tasks) await(ctx context.Context, limit time.Duration) {
	if !t.wakeAt.IsZero() {
		limit, t.wakeAt = min(limit, time.Until(t.wakeAt)), time.Time{}
	}
	select {
	case complete := <-t.results:
		complete()
	case <-time.After(limit):
	case <-ctx.Done():
	}
}

// stop cancels all tasks, and completes them.
func (t *tasks) stop() {
	t.stopping = true
	for t.cancel(); t.running > 0; {
		(<-t.results)()
	}
}
