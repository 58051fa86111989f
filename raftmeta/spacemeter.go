package raftmeta

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/ctxtime"
	"github.com/claudefs/claudefs/internal/layout"
	"github.com/claudefs/claudefs/internal/notify"
	"github.com/claudefs/claudefs/raftmeta/fsm"
	"github.com/claudefs/claudefs/raftmeta/internal/control"
	"github.com/claudefs/claudefs/wire/wirepb"
)

const (
	// measureEvery is the shortest interval between routine measurements of the free space, and
	// measureSoon the same while a request waits for one.
	measureEvery = 250 * time.Millisecond
	measureSoon  = 5 * time.Millisecond
	// Routine measurements take at most 1/routineShare of one core, and the others 1/awaitedShare.
	routineShare = 50
	awaitedShare = 10
	// measureRowCost is the least time that a measurement is assumed to take for a row of the map.
	measureRowCost = 2 * time.Microsecond
	// maxMeasureCost is the most, so that one stall does not delay the next measurement.
	maxMeasureCost = 30 * time.Millisecond
	// promptRows is the largest map after whose change requests wait for a measurement.
	promptRows = 1000
)

// space is a measurement of the cluster.
type space struct {
	capacity uint64 // in bytes of shards
	free     uint64 // not taken by committed stripes
	freeing  bool   // deleted files are still being reaped
	garbage  bool   // a device is full only because it has not deleted freed shards yet
	withheld uint64 // free on the devices, but left out of free because the metadata disks are full
	yielding bool   // a server is about to replace the scheduled backups, which frees space

	layout     layout.Layout // of new stripes
	statfs     cfs.Statfs
	files      *fsm.Space
	mapVersion uint64
	mapRows    int
}

// deviceFree returns the free bytes of shards, whatever the state of the metadata disks.
func (s *space) deviceFree() uint64 { return s.free + s.withheld }

// measurement is a space, or the reason why it is unknown.
type measurement struct {
	space
	began time.Time
	err   error
}

// spaceMeter measures the cluster in the background, because that takes time in proportion to the
// cluster. Requests use the last result.
type spaceMeter struct {
	measure func(began time.Time) (space, error)
	stopped func() error // returns the error for a request that outlasts run

	awaited  chan struct{} // a request waits
	outdated chan struct{} // the map has changed
	done     chan struct{} // closed when run returns
	measured notify.Notifier
	last     atomic.Pointer[measurement]
}

func newSpaceMeter(measure func(time.Time) (space, error), stopped func() error) *spaceMeter {
	return &spaceMeter{
		measure: measure, stopped: stopped,
		awaited: make(chan struct{}, 1), outdated: make(chan struct{}, 1), done: make(chan struct{}),
	}
}

func signal(c chan struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}

// run measures until ctx ends.
func (sm *spaceMeter) run(ctx context.Context) {
	defer close(sm.done)
	timer := time.NewTimer(0)
	defer timer.Stop()
	for ctx.Err() == nil {
		m := &measurement{began: time.Now()}
		m.space, m.err = sm.measure(m.began)
		took := min(max(time.Since(m.began), time.Duration(m.mapRows)*measureRowCost), maxMeasureCost)
		sm.last.Store(m)
		sm.measured.Notify()
		ctxtime.Sleep(ctx, max(measureSoon, awaitedShare*took)-time.Since(m.began))
		timer.Reset(max(measureEvery, routineShare*took) - time.Since(m.began))
		for due := false; !due && ctx.Err() == nil; {
			select {
			case <-sm.outdated:
				timer.Reset(routineShare*took - time.Since(m.began))
			case <-sm.awaited:
				due = true
			case <-timer.C:
				due = true
			case <-ctx.Done():
			}
		}
	}
}

// await returns the first measurement for which fresh is true, which is usually the last one.
func (sm *spaceMeter) await(ctx context.Context, fresh func(*measurement) bool) (*measurement, error) {
	if m := sm.last.Load(); m != nil && m.err == nil && fresh(m) {
		return m, nil
	}
	for arrived := time.Now(); ; {
		next := sm.measured.Next()
		if m := sm.last.Load(); m != nil && (m.err == nil && fresh(m) || m.err != nil && !m.began.Before(arrived)) {
			return m, m.err
		}
		signal(sm.awaited)
		select {
		case <-next:
		case <-sm.done:
			return nil, sm.stopped()
		case <-ctx.Done():
			return nil, cfs.E("measure free space", cfs.ContextKind(ctx.Err()), ctx.Err())
		}
	}
}

// reserve is ledger.report. It waits for a new measurement only if the last one cannot decide.
func (ls *leaderState) reserve(ctx context.Context, id cfs.SessionID, r *wirepb.SpaceRequest) (*wirepb.SpaceGrant, error) {
	if _, err := ls.measured(ctx); err != nil {
		return nil, err
	}
	for arrived := time.Now(); ; {
		last := ls.meter.last.Load()
		g, err := ls.ledger.report(id, r, arrived, time.Now())
		if err != errMeasureFirst {
			return g, err
		}
		if _, err := ls.meter.await(ctx, func(m *measurement) bool { return m != last }); err != nil {
			return nil, err
		}
	}
}

// measured returns the last measurement. In a small cluster, it first waits for one of the current
// map, because a single device changes much there. In a large one that would take too long.
func (ls *leaderState) measured(ctx context.Context) (*measurement, error) {
	version := ls.host.Map().Version
	return ls.meter.await(ctx, func(m *measurement) bool { return m.mapRows > promptRows || m.mapVersion >= version })
}

// statfs answers a cfs.QueryStatfs.
func (ls *leaderState) statfs(ctx context.Context, q *cfs.Query) (*cfs.Answer, error) {
	m, err := ls.measured(ctx)
	if err != nil {
		return nil, err
	}
	files := limitFree(m.files, ls.ledger.writeSpace(time.Now()))
	return control.Read(ls.host, func(r fsm.Reader) (*cfs.Answer, error) { return files.Statfs(r, q) })
}
