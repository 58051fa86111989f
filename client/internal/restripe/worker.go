package restripe

import (
	"context"
	"log/slog"
	"sync"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client/internal/ctxsync"
	"github.com/claudefs/claudefs/internal/ctxtime"
)

const (
	// restripeWorkers bounds the windows in progress. Each needs a buffer of up to one stripe.
	restripeWorkers = 3
	// A query returns up to PageWindows windows, or restripePagePerNode for each server.
	PageWindows         = 64
	restripePagePerNode = 16
	// A pass that changes nothing keeps the leader busy for at most 1/leaderShare of the time.
	leaderShare = 10
	// fullScanEvery is how often all files are read, in case a clock was wrong or the leader's
	// queue has missed one.
	fullScanEvery = time.Hour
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

	// index is the log index at the start of the last pass, and since is when it was first seen.
	index uint64
	since time.Time
	// idleIndex is the log index at which a pass found nothing although all files were old enough.
	idleIndex uint64
	idleAt    time.Time
	// passed is the index of the last complete pass, and scannedAt is when one last read all files.
	passed    uint64
	scannedAt time.Time
}

// NewWorker returns a Worker that moves data with m.
func NewWorker(m *Mover, cfg Config) *Worker {
	return &Worker{mover: m, cfg: cfg, log: cfg.Logger, pace: newPace(cfg.RateBytes, m.spaceWasLow), logged: map[cfs.Kind]bool{}, resting: map[cfs.NodeID]time.Time{}}
}

// Run makes passes until ctx ends.
func (r *Worker) Run(ctx context.Context) {
	for {
		rewritten, err := r.pass(ctx)
		if ctx.Err() != nil {
			return
		}
		if err != nil {
			r.failed(err)
		}
		if rewritten == 0 || err != nil {
			r.rest(ctx)
		}
	}
}

// Rewrite restripes a window for another server, and reports whether that changed it.
func (r *Worker) Rewrite(ctx context.Context, window cfs.Window) (rewritten bool, err error) {
	bytes, err := r.Window(ctx, window)
	if r.counted(ctx, window.Ino, err) == nil && IsConflict(err) {
		err = nil
	}
	return bytes > 0, err
}

// rest waits for the idle time, or until space is low.
func (r *Worker) rest(ctx context.Context) {
	for end := time.Now().Add(r.cfg.Idle); ctx.Err() == nil && time.Now().Before(end); {
		if ctxtime.Sleep(ctx, min(urgentIdle, time.Until(end))); r.mover.spaceWasLow() {
			return
		}
	}
}

// pass goes through the leader's queue once, unless nothing has changed since a pass that found
// nothing. It returns the number of rewritten windows, and stops early if the cluster is
// unreachable or full.
func (r *Worker) pass(ctx context.Context) (rewritten int, err error) {
	limit := max(PageWindows, restripePagePerNode*len(r.helpers()))
	q := &cfs.Query{Kind: cfs.QueryWindows, Limit: uint32(limit), Index: r.idleIndex}
	began, found := time.Now(), 0
	if began.Sub(r.idleAt) > fullScanEvery {
		q.Index = 0
	}
	if began.Sub(r.scannedAt) < fullScanEvery && !r.mover.spaceWasLow() {
		q.Since = r.passed
	}
	full := q.Index == 0
	for first := true; ; first = false {
		// No swap could be committed, so new stripes would be garbage.
		if r.mover.Sessions.MetadataFull.Load() {
			return rewritten, nil
		}
		start := time.Now()
		q.BeforeNS = start.Add(-r.cfg.MinAge).UnixNano()
		a, err := r.mover.Query(ctx, q)
		if err != nil {
			return rewritten, err
		}
		if first && a.Next.End != r.index {
			r.index, r.since = a.Next.End, began
		}
		found += len(a.Windows)
		n, err := r.work(ctx, a.Windows)
		rewritten += n
		if err == nil && !a.More && !(first && a.Next.End == q.Index) {
			var rows int
			rows, n, err = r.Relocate(ctx)
			found, rewritten = found+rows, rewritten+n
		}
		if err == nil && !a.More {
			if r.passed = r.index; q.Since == 0 {
				r.scannedAt = began
			}
		}
		if err != nil || !a.More {
			if err == nil && found == 0 && began.Sub(r.since) > r.cfg.MinAge && (full || r.idleIndex != r.index) {
				r.idleIndex, r.idleAt = r.index, began
			}
			return rewritten, err
		}
		if a.Next.Ino < q.Ino || a.Next.Ino == q.Ino && a.Next.Off <= q.Off {
			return rewritten, cfs.Errorf("restripe", cfs.BadRequest, "the listing makes no progress at inode %d, offset %d", uint64(q.Ino), q.Off)
		}
		q.Ino, q.Off, q.Index = a.Next.Ino, a.Next.Off, 0
		if n == 0 {
			ctxtime.Sleep(ctx, min((leaderShare-1)*time.Since(start), r.cfg.Idle))
		}
		if ctx.Err() != nil {
			return rewritten, ctxsync.Error(ctx, "restripe")
		}
	}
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
