package raftmeta

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/raftmeta/fsm"
	"github.com/claudefs/claudefs/raftmeta/internal/control"
	"github.com/claudefs/claudefs/raftmeta/kv"
)

const (
	// scheduleRecheck is the longest pause between runs of the schedules. It bounds how long a failed
	// snapshot waits for its retry, and how long the schedule of a removed directory stays.
	scheduleRecheck = 30 * time.Second
	// backgroundSyncTime bounds a wait for the sessions, which cannot commit to full devices.
	backgroundSyncTime = time.Minute
	// snapshotTimeFormat ends the names of scheduled snapshots. SMB clients cannot use colons.
	snapshotTimeFormat = "2006-01-02T15-04-05Z"
)

// maintainVolumes runs the snapshot schedules and announces finished conversions until ctx ends. It
// has its own goroutine, because it waits for sessions that only the other duties can expire.
func (d *duties) maintainVolumes(ctx context.Context) {
	tick := time.NewTicker(dutyInterval)
	defer tick.Stop()
	var last, next time.Time // by Config.Clock, which may step back
	var conversions conversionWatch
	for {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
		if d.n.Map().Level < cfs.LevelVolumes {
			continue
		}
		if err := conversions.poll(ctx, d.n); err != nil && ctx.Err() == nil {
			d.n.log.Warn("cannot notify sessions of a converted volume", "err", err)
		}
		now := d.n.cfg.Clock.Now().Round(0)
		if !d.schedulesChanged.Swap(false) && now.Before(next) && !now.Before(last) {
			continue
		}
		due, failures, err := d.n.runSchedules(ctx, now)
		if last, next = now, due; ctx.Err() != nil {
			return
		}
		if err != nil {
			d.n.metrics.volumes.scheduleFailures.Inc()
			d.n.log.Warn("cannot read the snapshot schedules; will retry", "err", err)
			continue
		}
		if d.scheduleFailures.set(failures); len(failures) > 0 {
			d.n.metrics.volumes.scheduleFailures.Inc()
			d.n.log.Warn("a snapshot schedule failed and will be retried", "err", failures[0].String(), "failing", len(failures))
		}
	}
}

func (n *Node) syncInBackground(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, backgroundSyncTime)
	defer cancel()
	return n.syncSessions(ctx)
}

// conversionWatch detects the end of a volume's conversion or removal.
type conversionWatch struct {
	version uint64       // of the volumes that were last read
	volume  cfs.VolumeID // the one that is not ready, or 0
}

// poll makes all sessions fetch the map if a conversion has ended since the last call.
func (w *conversionWatch) poll(ctx context.Context, n *Node) error {
	unready := func(v cfs.Volume) bool { return v.State != cfs.VolumeReady }
	if w.volume != 0 {
		a, err := control.Query(n.raftLog, &cfs.Query{Kind: cfs.QueryVolumes, Off: uint64(w.volume), Limit: 1})
		if err != nil || len(a.Volumes) > 0 && a.Volumes[0].ID == w.volume && unready(a.Volumes[0]) {
			return err
		}
		*w = conversionWatch{}
		return n.syncInBackground(ctx)
	}
	version := n.Map().Volumes.Version
	if version == w.version {
		return nil
	}
	w.version = version
	volumes, err := n.readVolumes()
	if i := slices.IndexFunc(volumes, unready); i >= 0 {
		w.volume = volumes[i].ID
	}
	return err
}

// runSchedules takes the snapshots that are due and deletes the expired ones. It returns the time
// of the next run, and the schedules that failed. A failed schedule does not stop the others.
//
// The decisions depend only on the state and the time, so a new leader continues where the last one
// stopped.
func (n *Node) runSchedules(ctx context.Context, now time.Time) (next time.Time, failures []scheduleFailure, err error) {
	next = now.Add(scheduleRecheck)
	schedules, err := n.readSchedules(0)
	if err != nil {
		return next, nil, err
	}
	syncOnce := sync.OnceValue(func() error { return n.syncInBackground(ctx) })
	for _, s := range schedules {
		if end := now.Truncate(s.Every).Add(s.Every); end.Before(next) {
			next = end
		}
		if err := n.runSchedule(ctx, s, now, syncOnce); err != nil {
			failures = append(failures, scheduleFailure{s, err})
		}
		if ctx.Err() != nil {
			break
		}
	}
	return next, failures, nil
}

// runSchedule takes a snapshot if one is due. It deletes the expired ones even if that fails.
func (n *Node) runSchedule(ctx context.Context, s cfs.Schedule, now time.Time, syncSessions func() error) error {
	if s.Path == "" {
		_, err := n.proposeVolumeOp(ctx, cfs.Op{Kind: cfs.OpSetSchedule, Ino: s.Dir, Name: s.Name})
		return err
	}
	return cmp.Or(n.takeScheduled(ctx, s, now, syncSessions), n.deleteExpired(ctx, s), n.checkPath(s))
}

// checkPath returns an error if a schedule has followed its directory away from the path for which
// it was set. The other site's users can cause that.
func (n *Node) checkPath(s cfs.Schedule) error {
	return n.state.view(func(v kv.View) error {
		path, err := fsm.UncoveredPath(v, s)
		if path != "" {
			err = cfs.Errorf("", cfs.Conflict, "it was set for %q, which is now another directory: set it again, for either path", path)
		}
		return err
	})
}

// takeScheduled takes a snapshot unless the schedule has one from the current interval.
func (n *Node) takeScheduled(ctx context.Context, s cfs.Schedule, now time.Time, syncSessions func() error) error {
	taken, err := n.readScheduled(s)
	isCurrent := func(t cfs.Snapshot) bool {
		return time.Unix(0, t.CreatedNS).Truncate(s.Every).Equal(now.Truncate(s.Every))
	}
	if err != nil || slices.ContainsFunc(taken, isCurrent) {
		return err
	}
	if err := syncSessions(); err != nil {
		return err
	}
	name := s.Name + "-" + now.UTC().Format(snapshotTimeFormat)
	return n.proposeScheduled(ctx, s, cfs.Op{Kind: cfs.OpCreateSnapshot, Ino: s.Dir, Name: name, NewName: s.Name})
}

func (n *Node) deleteExpired(ctx context.Context, s cfs.Schedule) error {
	taken, err := n.readScheduled(s)
	for ; err == nil && len(taken) > int(s.Keep); taken = taken[1:] {
		err = n.proposeScheduled(ctx, s, cfs.Op{Kind: cfs.OpDeleteSnapshot, Ino: s.Dir, Name: taken[0].Name})
	}
	return err
}

// proposeScheduled proposes op unless an administrator has changed or removed the schedule since it
// was read.
func (n *Node) proposeScheduled(ctx context.Context, s cfs.Schedule, op cfs.Op) error {
	schedules, err := n.readSchedules(s.Dir)
	if slices.Contains(schedules, s) {
		_, err = n.proposeVolumeOp(ctx, op)
	}
	return err
}

// readSchedules returns the schedules of a directory, or all for 0.
func (n *Node) readSchedules(dir cfs.Ino) (all []cfs.Schedule, err error) {
	for q := (&cfs.Query{Kind: cfs.QuerySchedules, Ino: dir}); ; {
		a, err := control.Query(n.raftLog, q)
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
func (n *Node) readScheduled(s cfs.Schedule) (taken []cfs.Snapshot, err error) {
	for q := (&cfs.Query{Kind: cfs.QuerySnapshots, Ino: s.Dir}); ; {
		a, err := control.Query(n.raftLog, q)
		if err != nil {
			return nil, err
		}
		for _, t := range a.Snapshots {
			if q.Dir, q.Name = s.Dir, t.Name; t.Schedule == s.Name {
				taken = append(taken, t)
			}
		}
		if !a.More || len(a.Snapshots) == 0 {
			slices.SortFunc(taken, func(a, b cfs.Snapshot) int { return cmp.Compare(a.ID, b.ID) })
			return taken, nil
		}
	}
}
