package topology

import (
	"context"
	"crypto/rand"
	"errors"
	"slices"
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

// Place is the task that updates jobs and placement groups. It does nothing while the cluster is
// starting, because groups would be planned for too few nodes.
func (s *Service) Place(ctx context.Context) error {
	if s.started = s.started || s.startupOver(); !s.started {
		return nil
	}
	m := s.log.Map()
	if !s.schedule.due(m) {
		return nil
	}
	in := planInputs{m: m, unreachable: s.cfg.Unreachable(), reports: s.reports.Load(), applied: s.cfg.Applied()}
	list, plan, err := s.schedule.begin(in, s.readUsage)
	if !plan {
		return err
	}
	usage := indexUsage(list)
	var errs []error
	for _, step := range []func(context.Context, placement.Usage) error{s.updateJobs, s.planGroups, s.dropGroups} {
		err := step(ctx, usage)
		if err != nil {
			s.schedule.repeatLater()
		}
		if control.EndsRound(err) || ctx.Err() != nil {
			return err
		}
		errs = append(errs, err)
	}
	return errors.Join(errs...)
}

// updateJobs starts and ends jobs, and records the progress of each once in Config.JobInterval.
func (s *Service) updateJobs(ctx context.Context, usage placement.Usage) error {
	m := s.withCurrentUsage(s.log.Map())
	var ops []cfs.Op
	for _, c := range placement.PlanJobs(m, usage, s.filled(m)) {
		j, more := c.Job, c.Ops()
		switch {
		case len(ops)+len(more) > fsm.MaxOps:
			s.schedule.repeatLater()
			continue
		case c.Event != placement.Progressed:
			s.cfg.Logger.Info(string(c.Event), "device", j.Device.String(), "kind", j.Kind.String(), "bytes", j.TotalBytes)
			delete(s.progressAt, j.Device)
		case time.Since(s.progressAt[j.Device]) < s.cfg.JobInterval:
			s.schedule.repeatLater()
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

// planGroups records the writable groups and the slots to fill.
func (s *Service) planGroups(ctx context.Context, usage placement.Usage) error {
	writable := func(m *cfs.Map, usage placement.Usage) []cfs.PG {
		return placement.PlanGroups(m, usage, s.cfg.Unreachable()...)
	}
	for _, plan := range []func(*cfs.Map, placement.Usage) []cfs.PG{writable, placement.PlanRebalance} {
		m := s.withCurrentUsage(s.log.Map())
		op := cfs.Op{Kind: cfs.OpSetGroups, Groups: plan(m, usage), MapVersion: m.Version}
		if len(op.Groups) == 0 {
			continue
		}
		saltGroups(op.Groups)
		switch r, err := s.log.Propose(ctx, op); {
		case err != nil:
			return err
		case r.Kind == cfs.Conflict: // The map has changed.
			s.schedule.repeatNow()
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

// MaxDroppedGroups bounds the groups that one command removes. Each costs a seek in the stripes.
const MaxDroppedGroups = 1 << 10

// dropGroups removes groups that have become empty. The state machine checks that they still are.
func (s *Service) dropGroups(ctx context.Context, usage placement.Usage) error {
	for drop := range slices.Chunk(placement.DroppableGroups(s.log.Map(), usage), MaxDroppedGroups) {
		if err := control.Commit(ctx, s.log, cfs.Op{Kind: cfs.OpDropGroups, Groups: drop}); err != nil {
			return err
		}
	}
	return nil
}

// filled returns the progress of each filling slot, from the last heartbeat of its node.
func (s *Service) filled(m *cfs.Map) placement.Filled {
	done, heartbeats := map[slotID]uint64{}, s.allHeartbeats()
	for _, g := range m.Groups {
		for i, slot := range g.Slots {
			if !slot.Filling {
				continue
			}
			if hb := heartbeats[slot.Device.Node()]; hb != nil {
				done[slotID{g.ID, i}] = hb.fills[slotID{g.ID, i}]
			}
		}
	}
	return func(pg cfs.PGID, slot int) uint64 { return done[slotID{pg, slot}] }
}

// usage returns the current usage of each group.
func (s *Service) usage() (placement.Usage, error) {
	list, err := s.readUsage()
	return indexUsage(list), err
}

func (s *Service) readUsage() ([]cfs.GroupUsage, error) {
	a, err := control.Query(s.log, &cfs.Query{Kind: cfs.QueryUsage})
	if err != nil {
		return nil, err
	}
	return a.Usage, nil
}

func indexUsage(list []cfs.GroupUsage) placement.Usage {
	byGroup := make(map[cfs.PGID]cfs.GroupUsage, len(list))
	for _, u := range list {
		byGroup[u.PG] = u
	}
	return func(pg cfs.PGID) cfs.GroupUsage { return byGroup[pg] }
}

// saltGroups gives each new encrypted group a random salt.
func saltGroups(groups []cfs.PG) {
	for i := range groups {
		if g := &groups[i]; g.Key != 0 && g.Salt == [len(g.Salt)]byte{} {
			rand.Read(g.Salt[:]) // It never fails.
		}
	}
}
