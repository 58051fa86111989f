package restripe

import (
	"context"
	"sync"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/ctxtime"
)

const (
	// A pass over the queue that changes nothing keeps the leader busy for at most 1/leaderShare
	// of the time.
	leaderShare = 10
	// A sweep begins sweepEvery after the last one, in case a clock was wrong or the leader's queue
	// has missed a file. It waits sweepRest times the length of the last one, if that is longer.
	sweepEvery = time.Hour
	sweepRest  = 4
)

// sweep is the state of the scan over all files.
type sweep struct {
	query  *cfs.Query // for the next page; nil between sweeps
	due    time.Time  // of that page
	began  time.Time
	index  uint64    // of the log when the last sweep began
	repeat time.Time // when to sweep without a reason
}

// Run restripes until ctx ends. It goes through the leader's queue after each idle time, and reads
// the pages of a sweep in between. Relocation runs beside both, because its pages are long.
func (r *Worker) Run(ctx context.Context) {
	changed := make(chan uint64, 1)
	var relocating sync.WaitGroup
	defer relocating.Wait()
	relocating.Go(func() { r.relocateOnChange(ctx, changed) })
	s := &sweep{repeat: time.Now().Add(sweepEvery)}
	for ctx.Err() == nil {
		rewritten, wanted, err := r.passQueue(ctx)
		next := time.Now()
		if r.report(ctx, err); rewritten == 0 || err != nil {
			next = next.Add(r.cfg.Idle)
		}
		if s.query == nil && (wanted || time.Now().After(s.repeat) || r.mover.spaceWasLow() && s.index != r.passed) {
			s.query, s.began = &cfs.Query{Kind: cfs.QueryWindows, Scan: cfs.Scan{Kind: cfs.ScanRestripe}}, time.Now()
			r.compactionDue.Store(true)
		}
		for s.query != nil && !s.due.After(next) && ctx.Err() == nil {
			if ctxtime.Sleep(ctx, time.Until(s.due)); r.sweepPage(ctx, s) > 0 && s.query == nil {
				next = time.Now() // The rewritten files are queued again.
			}
			if s.due = latest(s.due, time.Now()); r.mover.spaceWasLow() {
				break
			}
		}
		select {
		case changed <- r.passed:
		default:
		}
		r.rest(ctx, next)
	}
}

func latest(a, b time.Time) time.Time {
	if a.After(b) {
		return a
	}
	return b
}

func (r *Worker) report(ctx context.Context, err error) {
	if err != nil && ctx.Err() == nil {
		r.failed(err)
	}
}

// rest waits until end, or until space is low.
func (r *Worker) rest(ctx context.Context, end time.Time) {
	for ctx.Err() == nil && time.Now().Before(end) {
		if ctxtime.Sleep(ctx, min(urgentIdle, time.Until(end))); r.mover.spaceWasLow() {
			return
		}
	}
}

// relocateOnChange makes a pass for each new log index, and repeats one that has left work.
func (r *Worker) relocateOnChange(ctx context.Context, changed <-chan uint64) {
	var idleIndex uint64
	for {
		select {
		case <-ctx.Done():
			return
		case index := <-changed:
			for again := index != idleIndex || r.compactionDue.Load(); again && !r.mover.Sessions.MetadataFull.Load(); {
				found, relocated, err := r.Relocate(ctx)
				if r.report(ctx, err); found == 0 && err == nil {
					idleIndex = index
				}
				again = relocated > 0 && err == nil
			}
		}
	}
}

// list sends a query for windows. It returns nil while no swap could be committed, because new
// stripes would be garbage.
func (r *Worker) list(ctx context.Context, q *cfs.Query) (*cfs.Answer, error) {
	if r.mover.Sessions.MetadataFull.Load() {
		return nil, nil
	}
	q.Limit = uint32(max(PageWindows, restripePagePerNode*len(r.helpers())))
	q.BeforeNS = time.Now().Add(-r.cfg.MinAge).UnixNano()
	a, err := r.mover.Query(ctx, q)
	if err != nil {
		return nil, err
	}
	if a.More && (a.Next.Ino < q.Ino || a.Next.Ino == q.Ino && a.Next.Off <= q.Off) {
		return nil, cfs.Errorf("restripe", cfs.BadRequest, "the listing makes no progress at inode %d, offset %d", uint64(q.Ino), q.Off)
	}
	q.Ino, q.Off = a.Next.Ino, a.Next.Off
	return a, nil
}

// passQueue goes through the leader's queue once. It returns the number of rewritten windows and
// whether a sweep is needed, and stops early if the cluster is unreachable or full.
func (r *Worker) passQueue(ctx context.Context) (rewritten int, sweep bool, err error) {
	q := &cfs.Query{Kind: cfs.QueryWindows, Queued: true, Since: r.passed}
	for index := uint64(0); ; {
		start := time.Now()
		a, err := r.list(ctx, q)
		if a == nil {
			return rewritten, sweep, err
		}
		if sweep = a.Sweep; index == 0 {
			index = a.Next.End
		}
		n, err := r.work(ctx, a.Windows)
		if rewritten += n; err != nil {
			return rewritten, sweep, err
		}
		if !a.More {
			r.passed = index
			return rewritten, sweep, nil
		}
		if n == 0 {
			ctxtime.Sleep(ctx, min((leaderShare-1)*time.Since(start), r.cfg.Idle))
		}
	}
}

// sweepPage works on the next page of a sweep, and returns the number of rewritten windows. After
// an error the sweep pauses, and the leader keeps the page's files in its queue.
func (r *Worker) sweepPage(ctx context.Context, s *sweep) (rewritten int) {
	first, start := s.query.Ino == 0, time.Now()
	a, err := r.list(ctx, s.query)
	if a == nil {
		r.report(ctx, err)
		s.query = nil
		return 0
	}
	if s.due = time.Now().Add(a.Pause(time.Since(start))); first {
		s.index = a.Next.End
	}
	if rewritten, err = r.work(ctx, a.Windows); err != nil {
		r.report(ctx, err)
		s.due = time.Now().Add(urgentIdle)
	}
	if !a.More {
		s.query, s.repeat = nil, time.Now().Add(max(sweepEvery, sweepRest*time.Since(s.began)))
	}
	return rewritten
}
