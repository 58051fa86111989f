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
	rules := ed.GroupRules(ed.Level())
	first := ed.Counter(schema.NextPG)
	next := first
	for i := range op.Groups {
		g := op.Groups[i]
		if k := rules.Check(&g); k != cfs.KindOK {
			return k
		}
		if g.ID == 0 {
			if slices.ContainsFunc(g.Slots, func(s cfs.Slot) bool { return s.Filling }) {
				return cfs.Invalid // a new group has nothing to backfill
			}
			if !rules.checkSpread(nil, &g) || !rules.mayEncrypt(nil, &g) {
				return cfs.Invalid
			}
			g.ID, g.Epoch = cfs.PGID(next), 1
			next++
		} else {
			old, ok := txn.Load(ed.View, schema.GroupKey(g.ID), schema.DecodePG)
			if !ok || old.Geometry != g.Geometry || !rules.checkSpread(old, &g) || !rules.mayEncrypt(old, &g) {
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
	if next != first {
		ed.SetCounter(schema.NextPG, next)
	}
	ed.ChangeMap()
	return cfs.KindOK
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
