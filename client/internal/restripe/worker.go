package restripe

import (
	"context"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/claudefs/claudefs/cfs"
)

const (
	// restripeWorkers bounds the windows in progress. Each needs a buffer of up to one stripe.
	restripeWorkers = 3
	// A query returns up to PageWindows windows, or restripePagePerNode for each server.
	PageWindows         = 64
	restripePagePerNode = 16
	// urgentFor is how long restriping ignores its rate limit and idle time after space was low,
	// and urgentIdle is its idle time meanwhile.
	urgentFor  = 10 * time.Second
	urgentIdle = 20 * time.Millisecond
)

// Config is client.RestripeConfig with its defaults applied.
type Config struct {
	RateBytes    int64
	MinAge, Idle time.Duration
	Logger       *slog.Logger
	Node         cfs.NodeID
}

// Worker finds and rewrites windows at a limited rate.
type Worker struct {
	mover *Mover
	cfg   Config
	log   *slog.Logger
	pace  pace

	mu     sync.Mutex
	logged map[cfs.Kind]bool // kinds of failures
	// resting holds the time of each server's last failure to rewrite a window.
	resting map[cfs.NodeID]time.Time

	passed uint64 // the log index at which the last complete pass over the queue began
	// relocateAt is the earliest time for the next query for relocations.
	relocateAt time.Time
	// compactionDue is set by each sweep, whose causes may also have left pinned stripes sparse.
	compactionDue atomic.Bool
}

// NewWorker returns a Worker that moves data with m.
func NewWorker(m *Mover, cfg Config) *Worker {
	return &Worker{mover: m, cfg: cfg, log: cfg.Logger, pace: newPace(cfg.RateBytes, m.spaceWasLow), logged: map[cfs.Kind]bool{}, resting: map[cfs.NodeID]time.Time{}}
}

// Rewrite restripes a window for another server, and reports whether that changed it.
func (r *Worker) Rewrite(ctx context.Context, window cfs.Window) (rewritten bool, err error) {
	bytes, err := r.Window(ctx, window)
	if r.counted(ctx, window.Ino, err) == nil && IsConflict(err) {
		err = nil
	}
	return bytes > 0, err
}

// Window rewrites a window, and returns the bytes that it moved.
func (r *Worker) Window(ctx context.Context, w cfs.Window) (bytes uint64, err error) {
	bytes, err = r.mover.rewriteWindow(ctx, w, &r.pace)
	if bytes > 0 {
		r.mover.Stats.Windows.Add(1)
		r.mover.Stats.Bytes.Add(bytes)
	}
	return bytes, err
}

// IsConflict reports whether the file or a group has changed, or the session has ended.
func IsConflict(err error) bool {
	switch cfs.KindOf(err) {
	case cfs.Conflict, cfs.BelowFloor, cfs.StaleEpoch, cfs.NoSession, cfs.Stale:
		return true
	}
	return false
}

// counted counts a failure to rewrite a part of a file, which is left for a later pass. It returns
// only cfs.NoSpace, which ends the pass.
func (r *Worker) counted(ctx context.Context, i cfs.Ino, err error) error {
	switch {
	case err == nil:
	case IsConflict(err):
		r.mover.Stats.Conflicts.Add(1)
		r.log.Debug("restriping skipped a range", "ino", uint64(i), "err", err)
	case cfs.KindOf(err) == cfs.NoSpace:
		return err
	case ctx.Err() == nil:
		r.failed(err)
	}
	return nil
}

// failed counts a failure, and logs the first of each kind.
func (r *Worker) failed(err error) {
	r.mover.Stats.Failures.Add(1)
	kind := cfs.KindOf(err)
	r.mu.Lock()
	first := !r.logged[kind]
	r.logged[kind] = true
	r.mu.Unlock()
	if first {
		r.log.Warn("restriping failed; further errors of this kind are only counted", "kind", kind.Error(), "err", err)
		return
	}
	r.log.Debug("restriping failed", "err", err)
}
