package config

import (
	"slices"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/raftmeta/fsm/internal/schema"
	"github.com/claudefs/claudefs/raftmeta/fsm/internal/txn"
)

func (ed Editor) setNode(n *cfs.Node) cfs.Kind {
	if n.ID == 0 || n.State < cfs.StateUp || n.State > cfs.StateOut || len(n.Addr) > cfs.MaxName || len(n.Domain) > cfs.MaxDomain {
		return cfs.Invalid
	}
	if n.Domain != "" && ed.Level() < cfs.LevelScale || n.MaintenanceUntilNS != 0 && ed.Level() < cfs.LevelMaintenance {
		return cfs.Unsupported
	}
	node := *n
	node.Learner = false // Map derives it from the members
	if old, ok := txn.Load(ed.View, schema.NodeKey(n.ID), schema.DecodeNode); ok && *old == node {
		return cfs.KindOK
	}
	ed.Put(schema.NodeKey(n.ID), schema.EncodeNode(&node))
	ed.ChangeMap()
	return cfs.KindOK
}

// setDevice records a device. It refuses to give an existing ID to another UUID.
func (ed Editor) setDevice(v *cfs.Device) cfs.Kind {
	if v.ID.Node() == 0 || v.State < cfs.StateUp || v.State > cfs.StateOut {
		return cfs.Invalid
	}
	dev := *v
	dev.Used, dev.FeedPos = 0, 0
	if old, ok := txn.Load(ed.View, schema.DeviceKey(v.ID), schema.DecodeDevice); ok {
		if old.UUID != v.UUID {
			return cfs.Conflict
		}
		if dev.FeedPos = old.FeedPos; dev == *old {
			return cfs.KindOK
		}
	} else {
		dev.FeedPos = ed.Counter(schema.FeedNext) - 1 // a new device holds nothing that was freed before
	}
	ed.Put(schema.DeviceKey(v.ID), schema.EncodeDevice(&dev))
	ed.ChangeMap()
	return cfs.KindOK
}

// setGroups records placement groups, if the map has not changed since they were planned.
func (ed Editor) setGroups(op *cfs.Op) cfs.Kind {
	if op.MapVersion != ed.Counter(schema.MapVersion) {
		return cfs.Conflict
	}
	for i := range op.Groups {
		g := op.Groups[i]
		if k := ed.CheckGroup(&g, ed.Level()); k != cfs.KindOK {
			return k
		}
		if g.ID == 0 {
			if slices.ContainsFunc(g.Slots, func(s cfs.Slot) bool { return s.Filling }) {
				return cfs.Invalid // a new group has nothing to backfill
			}
			if !ed.checkSpread(nil, &g) || !ed.mayEncrypt(nil, &g) {
				return cfs.Invalid
			}
			g.ID = cfs.PGID(ed.Counter(schema.NextPG))
			ed.SetCounter(schema.NextPG, uint64(g.ID)+1)
			g.Epoch = 1
		} else {
			old, ok := txn.Load(ed.View, schema.GroupKey(g.ID), schema.DecodePG)
			if !ok || old.Geometry != g.Geometry || !ed.checkSpread(old, &g) || !ed.mayEncrypt(old, &g) {
				return cfs.Invalid
			}
			for i := range g.Slots {
				if !keepsData(old.Slots[i], g.Slots[i]) {
					return cfs.Invalid
				}
			}
			if g.Epoch = old.Epoch; old.Writable != g.Writable || !slices.Equal(old.Slots, g.Slots) {
				g.Epoch++
			}
		}
		ed.Put(schema.GroupKey(g.ID), schema.EncodePG(&g))
	}
	ed.ChangeMap()
	return cfs.KindOK
}

// keepsData reports whether a slot's change keeps track of its shards: it starts a backfill from
// the device that has them, or returns to that device.
func keepsData(old, now cfs.Slot) bool {
	has := old.Device
	if old.Filling {
		has = old.Source
	}
	return now == old || now.Filling && now.Source == has || now == cfs.Slot{Device: has}
}

// CheckGroup enforces the placement rule. A filling slot counts for its source too, which still has
// the shards.
//
// Below cfs.LevelLayouts a device has at most one slot and a node at most M. From that level on a
// device may have M slots, and checkSpread limits the slots of a node.
func (r Reader) CheckGroup(g *cfs.PG, level cfs.Level) cfs.Kind {
	layouts, parity := level >= cfs.LevelLayouts, int(g.Geometry.M)
	if g.Geometry.K == 0 || g.Geometry.Total() > schema.MaxSlots || len(g.Slots) != g.Geometry.Total() {
		return cfs.Invalid
	}
	if parity == 0 && (!layouts || g.Geometry != cfs.Geo1p0) {
		return cfs.Invalid
	}
	perDevice := 1
	if layouts {
		perDevice = max(parity, 1)
	} else if perNode, _ := g.Crowding(); perNode > parity {
		return cfs.Invalid
	}
	for _, s := range g.Slots {
		if s.Filling != (s.Source != 0) || s.Source == s.Device || s.Filling && g.Writable {
			return cfs.Invalid
		}
		for _, d := range [...]cfs.DeviceID{s.Device, s.Source} {
			if _, ok := r.Get(schema.DeviceKey(d)); d != 0 && (!ok || slotsUsing(g.Slots, d) > perDevice) {
				return cfs.Invalid
			}
		}
	}
	return cfs.KindOK
}

// slotsUsing counts the slots that are on a device or are being filled from it.
func slotsUsing(slots []cfs.Slot, id cfs.DeviceID) (n int) {
	for _, s := range slots {
		if s.Device == id || s.Source == id {
			n++
		}
	}
	return n
}

// checkSpread reports whether g may be created (old is nil) or may replace old. A new group must
// satisfy the minimum redundancy, and a group that survives a node must go on doing so.
func (ed Editor) checkSpread(old, g *cfs.PG) bool {
	p := g.Protection()
	if old != nil {
		return p.Nodes > 0 || old.Protection().Nodes == 0
	}
	switch ed.settings().Redundancy {
	case cfs.RedundancyTwoDevices:
		_, perDevice := g.Crowding()
		return p.Nodes > 0 && perDevice == 1
	case cfs.RedundancyNode:
		return p.Nodes > 0
	case cfs.RedundancyDevice:
		return p.Devices > 0
	}
	return true
}

// fillDone completes the backfill of a slot.
func (ed Editor) fillDone(op *cfs.Op) cfs.Kind {
	if len(op.Groups) != 1 {
		return cfs.Invalid
	}
	g, ok := txn.Load(ed.View, schema.GroupKey(op.Groups[0].ID), schema.DecodePG)
	if !ok || g.Epoch != op.Groups[0].Epoch {
		return cfs.Conflict
	}
	at := slices.IndexFunc(g.Slots, func(s cfs.Slot) bool { return s.Filling && s.Device == op.Device.ID })
	if at < 0 {
		return cfs.Conflict
	}
	g.Slots[at] = cfs.Slot{Device: op.Device.ID}
	g.Epoch++
	ed.Put(schema.GroupKey(g.ID), schema.EncodePG(g))
	ed.ChangeMap()
	return cfs.KindOK
}

// dropGroups deletes those of the groups that are empty and read-only.
func (ed Editor) dropGroups(groups []cfs.PG) cfs.Kind {
	for i := range groups {
		g, ok := txn.Load(ed.View, schema.GroupKey(groups[i].ID), schema.DecodePG)
		if !ok || g.Writable {
			continue
		}
		if !ed.AnyKey(schema.StripeKey(g.ID, cfs.StripeID{})[:5]) {
			ed.Delete(schema.GroupKey(g.ID))
			ed.ChangeMap()
		}
	}
	ed.dropDataKeys()
	return cfs.KindOK
}

// setJob records the job of a device, and sets its start and change times.
func (ed Editor) setJob(j cfs.Job) cfs.Kind {
	if !schema.ValidJob(&j) {
		return cfs.Invalid
	}
	if _, ok := ed.Get(schema.DeviceKey(j.Device)); !ok {
		return cfs.NotFound
	}
	old, ok := txn.Load(ed.View, schema.JobKey(j.Device), schema.DecodeJob)
	restarted := ok && (old.Kind != j.Kind || old.State >= cfs.JobDone && j.State < cfs.JobDone)
	if !ok || restarted {
		j.StartedNS, j.ChangedNS = ed.Now, ed.Now
	} else if j.StartedNS, j.ChangedNS = old.StartedNS, old.ChangedNS; j.State != old.State {
		j.ChangedNS = ed.Now
	}
	if ok && j == *old {
		return cfs.KindOK
	}
	ed.Put(schema.JobKey(j.Device), schema.EncodeJob(&j))
	if ok {
		old.DoneBytes, old.TotalBytes = j.DoneBytes, j.TotalBytes
	}
	if !ok || j != *old {
		ed.ChangeMap()
	}
	return cfs.KindOK
}

// feedDone records how far a device has followed the delete feed and drops the
// rows that every device has passed.
func (ed Editor) feedDone(id cfs.DeviceID, pos uint64) cfs.Kind {
	dev, ok := txn.Load(ed.View, schema.DeviceKey(id), schema.DecodeDevice)
	if !ok {
		return cfs.NotFound
	}
	if pos >= ed.Counter(schema.FeedNext) {
		return cfs.Invalid
	}
	if pos <= dev.FeedPos {
		return cfs.KindOK
	}
	dev.FeedPos = pos
	ed.Put(schema.DeviceKey(id), schema.EncodeDevice(dev))
	lowest := pos
	for _, d := range ed.Devices() {
		if d.State != cfs.StateOut {
			lowest = min(lowest, d.FeedPos)
		}
	}
	ed.TrimFeed(lowest, cfs.MaxCommandExtents)
	return cfs.KindOK
}

// TrimFeed drops up to limit of the delete feed's rows that are at or below a position. The newest
// row stays, so that a lagging device can detect a gap.
func (ed Editor) TrimFeed(pos uint64, limit int) {
	first, next := ed.Counter(schema.FeedFirst), ed.Counter(schema.FeedNext)
	for n := 0; first <= pos && first+1 < next && n < limit; n++ {
		ed.Delete(schema.FeedKey(first))
		first++
	}
	ed.SetCounter(schema.FeedFirst, first)
}

// Devices returns all devices.
func (r Reader) Devices() (all []*cfs.Device) {
	txn.List(r.View, schema.PrefixDevice, schema.DecodeDevice, func(d *cfs.Device) { all = append(all, d) })
	return all
}
