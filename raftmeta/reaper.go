package raftmeta

import (
	"context"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/raftmeta/fsm"
	"github.com/claudefs/claudefs/raftmeta/internal/admission"
	"github.com/claudefs/claudefs/raftmeta/internal/control"
)

const (
	// reapRows is the estimated cost of a cfs.OpReap.
	reapRows = 4 << 10
	// pressedReaps is how many are in the log at once if deletions cannot wait. Together they cost as
	// much as all admitted commands of clients.
	pressedReaps = 8
	// backlogInterval is how often the backlog of deletions is counted.
	backlogInterval = time.Second
)

// reaper proposes cfs.OpReap while the state has queued work: the rows of deleted files, sessions
// and snapshots, and migrations. It yields to clients, unless space is short or much is queued.
type reaper struct {
	ls *leaderState
	// commit is Node.commitAdmitted.
	commit func(context.Context, admission.Request, cfs.Op) error
	wake   chan struct{}

	pressed atomic.Bool

	// Only survey uses these.
	backlogged bool
	countedAt  time.Time
}

// survey is the task of the control loop that starts the reaper. If there is no work, it adjusts
// the inline limit.
func (r *reaper) survey(ctx context.Context) error {
	ls := r.ls
	u, err := control.Read(ls.host, fsm.ReadUsage)
	if err != nil {
		return err
	}
	diskLow, diskFull := ls.host.diskPressure()
	ls.inlineFull.Store(u.InlineFull || diskLow)
	if !u.Reapable {
		return ls.adjustInlineLimit(ctx, u.InlineBytes)
	}
	if time.Since(r.countedAt) >= backlogInterval {
		r.countedAt = time.Now()
		r.backlogged, err = control.Read(ls.host, fsm.HasLongBacklog)
	}
	squeezed, devicesLow := ls.ledger.pressure(time.Now())
	r.pressed.Store(r.backlogged || squeezed || devicesLow || diskLow || diskFull)
	signal(r.wake)
	return err
}

// run reaps until ctx ends. It has its own goroutine, so that its pauses delay no other task.
func (r *reaper) run(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-r.wake:
		}
		if err := r.drain(ctx); err != nil && ctx.Err() == nil {
			r.ls.cfg.Logger.Warn("cannot process queued deletions; will retry", "err", err)
		}
	}
}

// drain reaps until nothing is queued.
func (r *reaper) drain(ctx context.Context) error {
	op := cfs.Op{Kind: cfs.OpReap}
	// Most backlogs take one command, and a full metadata disk has no room for needless ones.
	for together := 1; ctx.Err() == nil; together = min(2*together, pressedReaps) {
		u, err := control.Read(r.ls.host, fsm.ReadUsage)
		if err != nil || !u.Reapable {
			return err
		}
		if r.pressed.Load() {
			var g errgroup.Group
			for range together {
				g.Go(func() error { return control.Commit(ctx, r.ls.host, op) })
			}
			err = g.Wait()
		} else {
			err = r.commit(ctx, admission.Request{Class: admission.Background, Rows: reapRows}, op)
		}
		if err != nil {
			return err
		}
	}
	return nil
}
