package raftmeta

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/wire/wirepb"
)

// assignSlot executes wire.VerbSlotAssign. It tries again if the map changes meanwhile.
func (n *Node) assignSlot(ctx context.Context, req *wirepb.Admin) (*wirepb.AdminReply, error) {
	for {
		if err := n.confirm(ctx, "assign slot"); err != nil {
			return nil, err
		}
		m := n.Map()
		if reply, err := n.assignSlotIn(ctx, m, req); cfs.KindOf(err) != cfs.Conflict || n.Map() == m || ctx.Err() != nil {
			return reply, err
		}
	}
}

// assignSlotIn starts and completes a backfill in one command, because the device already has the
// shards.
func (n *Node) assignSlotIn(ctx context.Context, m *cfs.Map, req *wirepb.Admin) (*wirepb.AdminReply, error) {
	const op = "assign slot"
	from, to := cfs.DeviceID(req.Source), cfs.DeviceID(req.Device)
	if !m.Settings.ReclaimHeld {
		return nil, cfs.Errorf(op, cfs.Invalid, "only possible while reclaim is held after a recovery")
	}
	at := slices.IndexFunc(m.Groups, func(g cfs.PG) bool { return g.ID == cfs.PGID(req.Group) })
	if at < 0 || int(req.Slot) >= len(m.Groups[at].Slots) {
		return nil, cfs.Errorf(op, cfs.NotFound, "group %d has no slot %d", req.Group, req.Slot)
	}
	g := m.Groups[at]
	old := g.Slots[req.Slot]
	// OpFillDone completes a device's first filling slot.
	filling := slices.ContainsFunc(g.Slots, func(s cfs.Slot) bool { return s.Filling && s.Device == to })
	if old.Device != from || g.Writable || filling {
		return nil, cfs.Errorf(op, cfs.Conflict, "group %d is changing", g.ID)
	}
	g.Slots = slices.Clone(g.Slots)
	g.Slots[req.Slot] = cfs.Slot{Device: to, Filling: true, Source: cmp.Or(old.Source, old.Device)}
	g.Epoch++
	reply, err := n.own(ctx,
		cfs.Op{Kind: cfs.OpSetGroups, Groups: []cfs.PG{g}, MapVersion: m.Version},
		cfs.Op{Kind: cfs.OpFillDone, Groups: []cfs.PG{g}, Device: cfs.Device{ID: to}})
	switch {
	case err != nil:
		return nil, err
	case reply.Kind == cfs.Invalid:
		return nil, cfs.Errorf(op, cfs.Conflict, "device %s or its node has too many slots of group %d", to, g.ID)
	case reply.Kind != cfs.KindOK:
		return nil, cfs.Errorf(op, cfs.Conflict, "group %d is changing", g.ID)
	}
	text := fmt.Sprintf("moved slot %d of group %d from device %s to device %s, which holds its shards", req.Slot, g.ID, from, to)
	n.log.Info("admin command executed", "result", text)
	return &wirepb.AdminReply{Text: text}, nil
}
