package topology

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/raftmeta/internal/control"
	"github.com/claudefs/claudefs/wire/wirepb"
)

// AssignSlot executes wire.VerbSlotAssign and describes the result. It retries if the map changes,
// so it need not run in the control loop.
func AssignSlot(ctx context.Context, log control.Log, req *wirepb.Admin) (string, error) {
	for {
		if err := log.Confirm(ctx, "assign slot"); err != nil {
			return "", err
		}
		m := log.Map()
		if text, err := assignSlotIn(ctx, log, m, req); cfs.KindOf(err) != cfs.Conflict || log.Map() == m || ctx.Err() != nil {
			return text, err
		}
	}
}

// assignSlotIn starts and completes a backfill in one command, because the device already has the
// shards.
func assignSlotIn(ctx context.Context, log control.Log, m *cfs.Map, req *wirepb.Admin) (string, error) {
	const op = "assign slot"
	from, to := cfs.DeviceID(req.Source), cfs.DeviceID(req.Device)
	if !m.Settings.ReclaimHeld {
		return "", cfs.Errorf(op, cfs.Invalid, "only possible while reclaim is held after a recovery")
	}
	at := slices.IndexFunc(m.Groups, func(g cfs.PG) bool { return g.ID == cfs.PGID(req.Group) })
	if at < 0 || int(req.Slot) >= len(m.Groups[at].Slots) {
		return "", cfs.Errorf(op, cfs.NotFound, "group %d has no slot %d", req.Group, req.Slot)
	}
	g := m.Groups[at]
	old := g.Slots[req.Slot]
	// OpFillDone completes a device's first filling slot.
	filling := slices.ContainsFunc(g.Slots, func(s cfs.Slot) bool { return s.Filling && s.Device == to })
	if old.Device != from || g.Writable || filling {
		return "", cfs.Errorf(op, cfs.Conflict, "group %d is changing", g.ID)
	}
	g.Slots = slices.Clone(g.Slots)
	g.Slots[req.Slot] = cfs.Slot{Device: to, Filling: true, Source: cmp.Or(old.Source, old.Device)}
	g.Epoch++
	reply, err := log.Propose(ctx,
		cfs.Op{Kind: cfs.OpSetGroups, Groups: []cfs.PG{g}, MapVersion: m.Version},
		cfs.Op{Kind: cfs.OpFillDone, Groups: []cfs.PG{g}, Device: cfs.Device{ID: to}})
	switch {
	case err != nil:
		return "", err
	case reply.Kind == cfs.Invalid:
		return "", cfs.Errorf(op, cfs.Conflict, "device %s or its node has too many slots of group %d", to, g.ID)
	case reply.Kind != cfs.KindOK:
		return "", cfs.Errorf(op, cfs.Conflict, "group %d is changing", g.ID)
	}
	return fmt.Sprintf("moved slot %d of group %d from device %s to device %s, which holds its shards", req.Slot, g.ID, from, to), nil
}
