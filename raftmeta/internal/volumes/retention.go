package volumes

import (
	"cmp"
	"context"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/clustertime"
	"github.com/claudefs/claudefs/internal/ops"
)

// Mounts says which snapshots are in use.
type Mounts struct {
	// Clients has the names of the clients that serve a snapshot, by its slot.
	Clients map[uint16][]string
	// Incomplete is set if any other snapshot may be mounted too.
	Incomplete bool
}

// overdueSnapshot is a snapshot that its schedule would have deleted if it were not mounted.
type overdueSnapshot struct {
	cfs.Snapshot
	clients []string
	until   time.Time
}

// rotation is what one run of the schedules knows about the snapshots that it may delete.
type rotation struct {
	now     time.Time
	overdue []overdueSnapshot
	// postponed is set if a deletion has to wait for the clients' reports.
	postponed bool
}

// deleteExpired deletes the snapshots beyond those that a schedule keeps. It spares a mounted one
// until the schedule's limit.
func (s *Service) deleteExpired(ctx context.Context, sched cfs.Schedule, r *rotation) error {
	taken, err := s.readScheduled(sched)
	for i := 0; err == nil && i < len(taken); i++ {
		if t := taken[i]; i < len(taken)-int(sched.Keep) {
			err = s.expire(ctx, sched, t, r)
		} else if t.OverdueNS != 0 { // The schedule keeps more than it did.
			err = s.proposeScheduled(ctx, sched, ops.MarkOverdue{Dir: sched.Dir, Snapshot: t.Name}.Op())
		}
	}
	return err
}

func (s *Service) expire(ctx context.Context, sched cfs.Schedule, t cfs.Snapshot, r *rotation) error {
	// Each deletion asks again, because a clock may have been set since the run began.
	if now := s.cfg.Time(); now.Distrust() != nil || now.Time.Before(r.now.Add(-clustertime.Tolerance)) {
		return nil
	}
	canMark := s.log.Map().Level >= cfs.LevelContainment
	if time.Unix(0, t.OverdueNS).Sub(r.now) > 2*clustertime.Tolerance { // It is from before a reset.
		t.OverdueNS = 0
	}
	since := r.now
	if t.OverdueNS != 0 {
		since = time.Unix(0, t.OverdueNS)
	} else if !canMark { // This is when it expired, if the schedule has never missed a snapshot.
		since = time.Unix(0, t.CreatedNS).Add(min(sched.Every, cfs.MaxSnapshotInterval/time.Duration(sched.Keep)) * time.Duration(sched.Keep))
	}
	until := since.Add(cmp.Or(sched.MountedLimit, cfs.DefaultMountedLimit))
	// The earlier deletions may have taken long.
	mounts := s.cfg.Mounts()
	clients := mounts.Clients[t.Root.SnapshotSlot()]
	switch {
	case len(clients) == 0 && !mounts.Incomplete:
	case !r.now.Before(until):
		s.cfg.Logger.Warn("deleting a scheduled snapshot that is still mounted", "path", t.Path, "name", t.Name, "mounts", len(clients))
	case len(clients) == 0:
		r.postponed = true
		return nil
	default:
		if r.overdue = append(r.overdue, overdueSnapshot{t, clients, until}); t.OverdueNS != 0 || !canMark {
			return nil
		}
		return s.proposeScheduled(ctx, sched, ops.MarkOverdue{Dir: sched.Dir, Snapshot: t.Name, Overdue: true}.Op())
	}
	return s.proposeScheduled(ctx, sched, cfs.Op{Kind: cfs.OpDeleteSnapshot, Ino: sched.Dir, Name: t.Name})
}
