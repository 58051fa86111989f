package topology

import (
	"context"
	"crypto/rand"
	"errors"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/placement"
	"github.com/claudefs/claudefs/raftmeta/fsm"
	"github.com/claudefs/claudefs/raftmeta/internal/control"
)

func findJob(m *cfs.Map, id cfs.DeviceID) *cfs.Job {
	for i := range m.Jobs {
		if m.Jobs[i].Device == id {
			return &m.Jobs[i]
		}
	}
	return nil
}

// pausePerGroup is how long the leader waits, for each group of the map, before it plans again from
// the same map version. That bounds the share of its time that planning takes in a large cluster.
const pausePerGroup = 500 * time.Microsecond

// Place is the task that updates jobs and placement groups. It does nothing while the cluster is
// starting, because groups would be planned for too few nodes.
func (s *Service) Place(ctx context.Context) error {
	if s.started = s.started || s.startupOver(); !s.started {
		return nil
	}
	m := s.log.Map()
	if m.Version == s.plannedVersion && time.Since(s.plannedAt) < time.Duration(len(m.Groups))*pausePerGroup {
		return nil
	}
	s.plannedVersion, s.plannedAt = m.Version, time.Now()
	usage, err := s.usage()
	if err != nil {
		return err
	}
	var errs []error
	for _, step := range []func(context.Context, placement.Usage) error{s.updateJobs, s.planGroups, s.dropGroups} {
		err := step(ctx, usage)
		if control.EndsRound(err) || ctx.Err() != nil {
			return err
		}
		errs = append(errs, err)
	}
	return errors.Join(errs...)
}

// updateJobs starts and ends jobs, and records the progress of each once in Config.JobInterval.
func (s *Service) updateJobs(ctx context.Context, usage placement.Usage) error {
	m := s.WithUsage(s.log.Map())
	var ops []cfs.Op
	for _, c := range placement.PlanJobs(m, usage, s.filled(m)) {
		j, more := c.Job, c.Ops()
		switch {
		case len(ops)+len(more) > fsm.MaxOps:
			continue
		case c.Event != placement.Progressed:
			s.cfg.Logger.Info(string(c.Event), "device", j.Device.String(), "kind", j.Kind.String(), "bytes", j.TotalBytes)
			delete(s.progressAt, j.Device)
		case time.Since(s.progressAt[j.Device]) < s.cfg.JobInterval:
			continue
		default:
			s.progressAt[j.Device] = time.Now()
		}
		ops = append(ops, more...)
	}
	if len(ops) == 0 {
		return nil
	}
	return control.Commit(ctx, s.log, ops...)
}

// planGroups records the writable groups and the slots to fill. After a change of the map's version
// the next round plans again.
func (s *Service) planGroups(ctx context.Context, usage placement.Usage) error {
	writable := func(m *cfs.Map, usage placement.Usage) []cfs.PG {
		return placement.PlanGroups(m, usage, s.cfg.Unreachable()...)
	}
	for _, plan := range []func(*cfs.Map, placement.Usage) []cfs.PG{writable, placement.PlanRebalance} {
		m := s.WithUsage(s.log.Map())
		op := cfs.Op{Kind: cfs.OpSetGroups, Groups: plan(m, usage), MapVersion: m.Version}
		if len(op.Groups) == 0 {
			continue
		}
		saltGroups(op.Groups)
		switch r, err := s.log.Propose(ctx, op); {
		case err != nil:
			return err
		case r.Kind == cfs.Conflict: // The map has changed.
			s.cfg.Wake()
			return nil
		case r.Kind != cfs.KindOK:
			return cfs.Errorf("set placement groups", r.Kind, "the plan for map version %d was rejected: %v", op.MapVersion, r.Kind)
		default:
			s.cfg.Logger.Info("placement groups changed", "groups", len(op.Groups), "map_version", r.Index)
		}
	}
	return nil
}

// dropGroups removes groups that have become empty. The state machine checks that they still are.
func (s *Service) dropGroups(ctx context.Context, usage placement.Usage) error {
	drop := placement.DroppableGroups(s.log.Map(), usage)
	if len(drop) == 0 {
		return nil
	}
	return control.Commit(ctx, s.log, cfs.Op{Kind: cfs.OpDropGroups, Groups: drop})
}

// filled returns the progress of each filling slot, from the last heartbeat of its node.
func (s *Service) filled(m *cfs.Map) placement.Filled {
	done := map[slotID]uint64{}
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, g := range m.Groups {
		for i, slot := range g.Slots {
			if !slot.Filling {
				continue
			}
			if hb := s.heartbeats[slot.Device.Node()]; hb != nil {
				done[slotID{g.ID, i}] = hb.fills[slotID{g.ID, i}]
			}
		}
	}
	return func(pg cfs.PGID, slot int) uint64 { return done[slotID{pg, slot}] }
}

// usage returns the current usage of each group.
func (s *Service) usage() (placement.Usage, error) {
	a, err := control.Query(s.log, &cfs.Query{Kind: cfs.QueryUsage})
	if err != nil {
		return nil, err
	}
	byGroup := map[cfs.PGID]cfs.GroupUsage{}
	for _, u := range a.Usage {
		byGroup[u.PG] = u
	}
	return func(pg cfs.PGID) cfs.GroupUsage { return byGroup[pg] }, nil
}

// saltGroups gives each new encrypted group a random salt.
func saltGroups(groups []cfs.PG) {
	for i := range groups {
		if g := &groups[i]; g.Key != 0 && g.Salt == [len(g.Salt)]byte{} {
			rand.Read(g.Salt[:]) // It never fails.
		}
	}
}
