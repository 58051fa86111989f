package raftmeta

import (
	"context"
	"errors"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/placement"
	"github.com/claudefs/claudefs/raftmeta/fsm"
	"github.com/claudefs/claudefs/raftmeta/internal/control"
	"github.com/claudefs/claudefs/raftmeta/kv"
)

// usage reads what each group holds.
func (n *Node) usage() (func(cfs.PGID) cfs.GroupUsage, error) {
	held := map[cfs.PGID]cfs.GroupUsage{}
	err := n.state.view(func(v kv.View) error {
		a, err := fsm.Read(v, &cfs.Query{Kind: cfs.QueryUsage})
		if err != nil {
			return err
		}
		for _, u := range a.Usage {
			held[u.PG] = u
		}
		return nil
	})
	return func(pg cfs.PGID) cfs.GroupUsage { return held[pg] }, err
}

// retire gives up devices that have been down for long. The time is this leader's
// own: another one waits anew.
func (d *duties) retire(ctx context.Context) error {
	var ops []cfs.Op
	for _, v := range d.n.Map().Devices {
		since, known := d.down[v.ID]
		switch {
		case v.State != cfs.StateDown:
			delete(d.down, v.ID)
		case !known:
			d.down[v.ID] = time.Now()
		case time.Since(since) > d.n.cfg.OutAfter && len(ops) < fsm.MaxOps:
			d.n.log.Warn("device marked out because it has been down too long", "id", v.ID.String(), "down", time.Since(since))
			ops = append(ops, cfs.Op{Kind: cfs.OpSetDevice, Device: placement.MarkOut(v)})
		}
	}
	if len(ops) == 0 {
		return nil
	}
	return control.Commit(ctx, d.n.raftLog, ops...)
}

func jobOf(m *cfs.Map, id cfs.DeviceID) *cfs.Job {
	for i := range m.Jobs {
		if m.Jobs[i].Device == id {
			return &m.Jobs[i]
		}
	}
	return nil
}

// restPerGroup is how long the leader waits, for each group of the map, before it plans again from
// the same map version. That bounds the share of its time that planning takes in a large cluster.
const restPerGroup = 500 * time.Microsecond

// place does the placement duties. It waits until every voter is in the map or has had the time to
// report, because groups must not be planned for a cluster that is still starting.
func (d *duties) place(ctx context.Context) error {
	if d.settled = d.settled || d.settles(); !d.settled {
		return nil
	}
	m := d.n.Map()
	if m.Version == d.planned && time.Since(d.plannedAt) < time.Duration(len(m.Groups))*restPerGroup {
		return nil
	}
	d.planned, d.plannedAt = m.Version, time.Now()
	usage, err := d.n.usage()
	if err != nil {
		return err
	}
	var errs []error
	for _, duty := range []func(context.Context, placement.Usage) error{d.workJobs, d.planGroups, d.dropGroups} {
		err := duty(ctx, usage)
		if control.EndsRound(err) || ctx.Err() != nil {
			return err
		}
		errs = append(errs, err)
	}
	return errors.Join(errs...)
}

// workJobs starts and ends jobs, and records the progress of each once in Config.JobInterval.
func (d *duties) workJobs(ctx context.Context, usage placement.Usage) error {
	m := d.withReported(d.n.Map())
	var ops []cfs.Op
	for _, c := range placement.PlanJobs(m, usage, d.filled(m)) {
		j, more := c.Job, c.Ops()
		switch {
		case len(ops)+len(more) > fsm.MaxOps:
			continue
		case c.Event != placement.Progressed:
			d.n.log.Info(string(c.Event), "device", j.Device.String(), "kind", j.Kind.String(), "bytes", j.TotalBytes)
			delete(d.recorded, j.Device)
		case time.Since(d.recorded[j.Device]) < d.n.cfg.JobInterval:
			continue
		default:
			d.recorded[j.Device] = time.Now()
		}
		ops = append(ops, more...)
	}
	if len(ops) == 0 {
		return nil
	}
	return control.Commit(ctx, d.n.raftLog, ops...)
}

// planGroups records the writable groups and the slots to fill. After a change of the map's version
// the next round plans again.
func (d *duties) planGroups(ctx context.Context, usage placement.Usage) error {
	writable := func(m *cfs.Map, usage placement.Usage) []cfs.PG {
		return placement.PlanGroups(m, usage, d.sessions.unreachableSets()...)
	}
	for _, plan := range []func(*cfs.Map, placement.Usage) []cfs.PG{writable, placement.PlanRebalance} {
		m := d.withReported(d.n.Map())
		op := cfs.Op{Kind: cfs.OpSetGroups, Groups: plan(m, usage), MapVersion: m.Version}
		if len(op.Groups) == 0 {
			continue
		}
		saltGroups(op.Groups)
		switch r, err := d.n.own(ctx, op); {
		case err != nil:
			return err
		case r.Kind == cfs.Conflict: // The map has changed.
			d.loop.Wake()
			return nil
		case r.Kind != cfs.KindOK:
			return cfs.Errorf("set placement groups", r.Kind, "the plan for map version %d was rejected: %v", op.MapVersion, r.Kind)
		default:
			d.n.log.Info("placement groups changed", "groups", len(op.Groups), "map_version", r.Index)
		}
	}
	return nil
}

// dropGroups removes groups that have become empty. The state machine checks that they still are.
func (d *duties) dropGroups(ctx context.Context, usage placement.Usage) error {
	drop := placement.DroppableGroups(d.n.Map(), usage)
	if len(drop) == 0 {
		return nil
	}
	return control.Commit(ctx, d.n.raftLog, cfs.Op{Kind: cfs.OpDropGroups, Groups: drop})
}

// filled returns the progress of each filling slot, from the last heartbeat of its node.
func (d *duties) filled(m *cfs.Map) placement.Filled {
	there := map[slotOf]uint64{}
	d.mu.Lock()
	defer d.mu.Unlock()
	for _, g := range m.Groups {
		for i, s := range g.Slots {
			if !s.Filling {
				continue
			}
			if b := d.beats[s.Device.Node()]; b != nil {
				there[slotOf{g.ID, i}] = b.fills[slotOf{g.ID, i}]
			}
		}
	}
	return func(pg cfs.PGID, slot int) uint64 { return there[slotOf{pg, slot}] }
}
