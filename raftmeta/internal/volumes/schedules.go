package volumes

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/clustertime"
	"github.com/claudefs/claudefs/internal/ops"
	"github.com/claudefs/claudefs/raftmeta/fsm"
	"github.com/claudefs/claudefs/raftmeta/internal/control"
)

const (
	// scheduleRecheck is the longest pause between runs of the schedules. It bounds how long a failed
	// snapshot waits for its retry, and how long the schedule of a removed directory stays.
	scheduleRecheck = 30 * time.Second
	// postponedRecheck replaces that while a new leader waits for its clients' heartbeats.
	postponedRecheck = 2 * time.Second
	// backgroundSyncTime bounds a wait for the sessions, which cannot commit to full devices.
	backgroundSyncTime = time.Minute
	// snapshotTimeFormat ends the names of scheduled snapshots. SMB clients cannot use colons.
	snapshotTimeFormat = "2006-01-02T15-04-05Z"
)

// Run runs the snapshot schedules and announces finished conversions until ctx is done.
func (s *Service) Run(ctx context.Context) {
	tick := time.NewTicker(s.cfg.PollInterval)
	defer tick.Stop()
	var last, next time.Time // by Config.Time, which may step back
	var conversions conversionWatch
	for {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
		if s.log.Map().Level < cfs.LevelVolumes {
			continue
		}
		if err := conversions.poll(ctx, s); err != nil && ctx.Err() == nil {
			s.cfg.Logger.Warn("cannot notify sessions of a converted volume", "err", err)
		}
		now := s.cfg.Time().Time.Round(0)
		if !s.schedulesChanged.Swap(false) && now.Before(next) && !now.Before(last) {
			continue
		}
		due, failures, err := s.runSchedules(ctx, now)
		if last, next = now, due; ctx.Err() != nil {
			return
		}
		if err != nil {
			s.cfg.Metrics.scheduleFailures.Inc()
			s.cfg.Logger.Warn("cannot read the snapshot schedules; will retry", "err", err)
			continue
		}
		if s.failures.Store(&failures); len(failures) > 0 {
			s.cfg.Metrics.scheduleFailures.Inc()
			s.cfg.Logger.Warn("a snapshot schedule failed and will be retried", "err", failures[0].String(), "failing", len(failures))
		}
	}
}

func (s *Service) syncInBackground(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, backgroundSyncTime)
	defer cancel()
	return s.log.SyncSessions(ctx)
}

// conversionWatch detects the end of a volume's conversion or removal.
type conversionWatch struct {
	volume cfs.VolumeID // the one that was being converted or removed at the last poll, or 0
}

// poll makes all sessions fetch the map if a conversion has ended since the last call.
func (w *conversionWatch) poll(ctx context.Context, s *Service) error {
	current, err := control.Read(s.log, fsm.ConvertingVolume)
	if err != nil {
		return err
	}
	ended := w.volume != 0 && w.volume != current
	w.volume = current
	if !ended {
		return nil
	}
	return s.syncInBackground(ctx)
}

// runSchedules takes the snapshots that are due and deletes the expired ones. It returns the time
// of the next run, and the schedules that failed. A failed schedule does not stop the others.
//
// The decisions depend only on the state and the time, so a new leader continues where the last one
// stopped.
func (s *Service) runSchedules(ctx context.Context, now time.Time) (next time.Time, failures []scheduleFailure, err error) {
	next = now.Add(scheduleRecheck)
	schedules, err := s.readSchedules(0)
	if err != nil {
		return next, nil, err
	}
	syncOnce := sync.OnceValue(func() error { return s.syncInBackground(ctx) })
	listing, r := &snapshotListing{s: s}, &rotation{now: now}
	for _, sched := range schedules {
		if end := now.Truncate(sched.Every).Add(sched.Every); end.Before(next) {
			next = end
		}
		if err := s.runSchedule(ctx, sched, r, listing, syncOnce); err != nil {
			failures = append(failures, scheduleFailure{sched, err})
		}
		if ctx.Err() != nil {
			break
		}
	}
	s.overdue.Store(&r.overdue)
	if r.postponed && now.Add(postponedRecheck).Before(next) {
		next = now.Add(postponedRecheck)
	}
	return next, failures, nil
}

// runSchedule takes a snapshot if one is due. It deletes the expired ones even if that fails.
func (s *Service) runSchedule(ctx context.Context, sched cfs.Schedule, r *rotation, listing *snapshotListing, syncSessions func() error) error {
	if sched.Path == "" {
		_, err := s.proposeVolumeOp(ctx, ops.SetSchedule{Dir: sched.Dir, Name: sched.Name}.Op())
		return err
	}
	if listing.upToDate(sched, r.now) {
		return s.checkPath(sched)
	}
	return cmp.Or(s.takeScheduled(ctx, sched, r.now, syncSessions), s.deleteExpired(ctx, sched, r), s.checkPath(sched))
}

// snapshotListing lets the schedules of a directory share one listing of its snapshots. It may be
// stale, so it only selects the schedules that have work.
type snapshotListing struct {
	s     *Service
	dir   cfs.Ino
	taken map[string][]cfs.Snapshot
}

// upToDate reports whether a schedule is known to have no snapshot to take or delete.
func (l *snapshotListing) upToDate(sched cfs.Schedule, now time.Time) bool {
	if l.dir != sched.Dir {
		l.dir = sched.Dir
		// After an error, each schedule reads again and reports it.
		l.taken, _ = l.s.readSnapshots(sched.Dir)
	}
	taken := l.taken[sched.Name]
	marked := slices.ContainsFunc(taken, func(t cfs.Snapshot) bool { return t.OverdueNS != 0 })
	return len(taken) <= int(sched.Keep) && !marked && hasCurrent(sched, taken, now)
}

// hasCurrent reports whether one of a schedule's snapshots, given in the order of their creation,
// is from the current interval. A snapshot does not count if a later one is dated well before it,
// so a clock that was ahead leaves no interval without a snapshot.
func hasCurrent(sched cfs.Schedule, taken []cfs.Snapshot, now time.Time) bool {
	var earliest time.Time // of the later snapshots
	for _, t := range slices.Backward(taken) {
		at := scheduledAt(&t)
		if earliest.IsZero() || at.Before(earliest) {
			earliest = at
		}
		if at.Sub(earliest) <= clustertime.Tolerance && at.Truncate(sched.Every).Equal(now.Truncate(sched.Every)) {
			return true
		}
	}
	return false
}

// scheduledAt returns the time for which a schedule took a snapshot. That is in its name. CreatedNS
// is later if the state was ahead.
func scheduledAt(t *cfs.Snapshot) time.Time {
	if at, err := time.Parse(snapshotTimeFormat, strings.TrimPrefix(t.Name, t.Schedule+"-")); err == nil {
		return at
	}
	return time.Unix(0, t.CreatedNS)
}

// checkPath returns an error if a schedule has followed its directory away from the path for which
// it was set. The other site's users can cause that.
func (s *Service) checkPath(sched cfs.Schedule) error {
	return s.log.View(func(v fsm.Reader) error {
		path, err := fsm.UncoveredPath(v, sched)
		if path != "" {
			err = cfs.Errorf("", cfs.Conflict, "it was set for %q, which is now another directory: set it again, for either path", path)
		}
		return err
	})
}

// takeScheduled takes a snapshot unless the schedule has one from the current interval.
func (s *Service) takeScheduled(ctx context.Context, sched cfs.Schedule, now time.Time, syncSessions func() error) error {
	taken, err := s.readScheduled(sched)
	if err != nil || hasCurrent(sched, taken, now) {
		return err
	}
	if err := syncSessions(); err != nil {
		return err
	}
	name := sched.Name + "-" + now.UTC().Format(snapshotTimeFormat)
	return s.proposeScheduled(ctx, sched, cfs.Op{Kind: cfs.OpCreateSnapshot, Ino: sched.Dir, Name: name, NewName: sched.Name})
}

// proposeScheduled proposes op unless an administrator has changed or removed the schedule since it
// was read.
func (s *Service) proposeScheduled(ctx context.Context, sched cfs.Schedule, op cfs.Op) error {
	schedules, err := s.readSchedules(sched.Dir)
	if slices.Contains(schedules, sched) {
		_, err = s.proposeVolumeOp(ctx, op)
	}
	return err
}

// readSchedules returns the schedules of a directory, or all for 0.
func (s *Service) readSchedules(dir cfs.Ino) (all []cfs.Schedule, err error) {
	for q := (&cfs.Query{Kind: cfs.QuerySchedules, Ino: dir}); ; {
		a, err := control.Query(s.log, q)
		if err != nil {
			return nil, err
		}
		if all = append(all, a.Schedules...); !a.More || len(a.Schedules) == 0 {
			return all, nil
		}
		q.Dir, q.Name = all[len(all)-1].Dir, all[len(all)-1].Name
	}
}

// readScheduled returns the snapshots that a schedule has taken, oldest first.
func (s *Service) readScheduled(sched cfs.Schedule) ([]cfs.Snapshot, error) {
	all, err := s.readSnapshots(sched.Dir)
	return all[sched.Name], err
}

// readSnapshots returns the snapshots of a directory by the name of their schedule, in the order of
// their creation.
func (s *Service) readSnapshots(dir cfs.Ino) (map[string][]cfs.Snapshot, error) {
	taken := map[string][]cfs.Snapshot{}
	for q := (&cfs.Query{Kind: cfs.QuerySnapshots, Ino: dir}); ; {
		a, err := control.Query(s.log, q)
		if err != nil {
			return nil, err
		}
		for _, t := range a.Snapshots {
			q.Dir, q.Name, taken[t.Schedule] = dir, t.Name, append(taken[t.Schedule], t)
		}
		if !a.More || len(a.Snapshots) == 0 {
			for _, list := range taken {
				slices.SortFunc(list, func(a, b cfs.Snapshot) int { return cmp.Compare(a.ID, b.ID) })
			}
			return taken, nil
		}
	}
}
