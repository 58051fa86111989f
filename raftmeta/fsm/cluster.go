package fsm

import (
	"slices"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/raftmeta/fsm/internal/schema"
)

// changeMap notes that the cluster's layout has changed.
func (t *tx) changeMap() {
	t.setMark(schema.MapVersion, t.index)
	t.mapChanged = true
}

func (t *tx) setNode(n *cfs.Node) cfs.Kind {
	if n.ID == 0 || n.State < cfs.StateUp || n.State > cfs.StateOut || len(n.Addr) > cfs.MaxName || len(n.Domain) > cfs.MaxDomain {
		return cfs.Invalid
	}
	if n.Domain != "" && t.level() < cfs.LevelScale {
		return cfs.Unsupported
	}
	node := *n
	node.Learner = false // the members say that
	if old, ok := load(t, schema.NodeKey(n.ID), schema.DecodeNode); ok && *old == node {
		return cfs.KindOK
	}
	t.set(schema.NodeKey(n.ID), schema.EncodeNode(&node))
	t.changeMap()
	t.birth()
	return cfs.KindOK
}

// birth gives the root its times with the first node: each replica bootstraps by
// itself, before there is a time that all agree on.
func (t *tx) birth() {
	root, ok := t.inode(cfs.RootIno)
	if !ok || root.BtimeNS != 0 {
		return
	}
	root.AtimeNS, root.MtimeNS, root.BtimeNS = t.now, t.now, t.now
	t.touch(root)
}

// setDevice records a device. Its id belongs to one formatted device for ever: a
// device with another UUID under the same id is refused.
func (t *tx) setDevice(v *cfs.Device) cfs.Kind {
	if v.ID.Node() == 0 || v.State < cfs.StateUp || v.State > cfs.StateOut {
		return cfs.Invalid
	}
	dev := *v
	dev.Used, dev.FeedPos = 0, 0
	if old, ok := load(t, schema.DeviceKey(v.ID), schema.DecodeDevice); ok {
		if old.UUID != v.UUID {
			return cfs.Conflict
		}
		if dev.FeedPos = old.FeedPos; dev == *old {
			return cfs.KindOK
		}
	} else {
		dev.FeedPos = t.mark(schema.FeedNext) - 1 // a new device holds nothing that was freed before
	}
	t.set(schema.DeviceKey(v.ID), schema.EncodeDevice(&dev))
	t.limitOutbox()
	t.changeMap()
	return cfs.KindOK
}

// setGroups records placement groups that were planned from a map that must
// still be the present one.
func (t *tx) setGroups(op *cfs.Op) cfs.Kind {
	if op.MapVersion != t.mark(schema.MapVersion) {
		return cfs.Conflict
	}
	for i := range op.Groups {
		g := op.Groups[i]
		if k := t.checkGroup(&g); k != cfs.KindOK {
			return k
		}
		if g.ID == 0 {
			if slices.ContainsFunc(g.Slots, func(s cfs.Slot) bool { return s.Filling }) {
				return cfs.Invalid // nobody had what it lacks
			}
			if !t.checkSpread(nil, &g) || !t.mayEncrypt(nil, &g) {
				return cfs.Invalid
			}
			g.ID = cfs.PGID(t.mark(schema.NextPG))
			t.setMark(schema.NextPG, uint64(g.ID)+1)
			g.Epoch = 1
		} else {
			old, ok := load(t, schema.GroupKey(g.ID), schema.DecodePG)
			if !ok || old.Geometry != g.Geometry || !t.checkSpread(old, &g) || !t.mayEncrypt(old, &g) {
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
		t.set(schema.GroupKey(g.ID), schema.EncodePG(&g))
	}
	t.changeMap()
	return cfs.KindOK
}

// keepsData reports that a slot may change in this way without a shard being
// forgotten: to a device that fills it from the one that has it, and back to that one.
func keepsData(old, now cfs.Slot) bool {
	has := old.Device
	if old.Filling {
		has = old.Source
	}
	return now == old || now.Filling && now.Source == has || now == cfs.Slot{Device: has}
}

// checkGroup enforces the placement rule. A filling slot counts for its source too, which still has
// the shards.
//
// Below cfs.LevelLayouts a device has at most one slot and a node at most M. From that level on a
// device may have M slots, and checkSpread limits the slots of a node.
func (t *tx) checkGroup(g *cfs.PG) cfs.Kind {
	layouts, parity := t.level() >= cfs.LevelLayouts, int(g.Geometry.M)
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
			if _, ok := t.get(schema.DeviceKey(d)); d != 0 && (!ok || slotsUsing(g.Slots, d) > perDevice) {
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
func (t *tx) checkSpread(old, g *cfs.PG) bool {
	p := g.Protection()
	if old != nil {
		return p.Nodes > 0 || old.Protection().Nodes == 0
	}
	switch t.settings().Redundancy {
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

// fillDone ends the filling of a slot, whose device has every shard.
func (t *tx) fillDone(op *cfs.Op) cfs.Kind {
	if len(op.Groups) != 1 {
		return cfs.Invalid
	}
	g, ok := load(t, schema.GroupKey(op.Groups[0].ID), schema.DecodePG)
	if !ok || g.Epoch != op.Groups[0].Epoch {
		return cfs.Conflict
	}
	at := slices.IndexFunc(g.Slots, func(s cfs.Slot) bool { return s.Filling && s.Device == op.Device.ID })
	if at < 0 {
		return cfs.Conflict
	}
	g.Slots[at] = cfs.Slot{Device: op.Device.ID}
	g.Epoch++
	t.set(schema.GroupKey(g.ID), schema.EncodePG(g))
	t.changeMap()
	return cfs.KindOK
}

// dropGroups forgets those groups that nothing is in and nothing can get into.
func (t *tx) dropGroups(groups []cfs.PG) cfs.Kind {
	for i := range groups {
		g, ok := load(t, schema.GroupKey(groups[i].ID), schema.DecodePG)
		if !ok || g.Writable {
			continue
		}
		empty := true
		prefix := schema.StripeKey(g.ID, cfs.StripeID{})[:5]
		t.scan(prefix, schema.After(prefix), func(_, _ []byte) bool {
			empty = false
			return false
		})
		if empty {
			t.del(schema.GroupKey(g.ID))
			t.changeMap()
		}
	}
	t.dropDataKeys()
	return cfs.KindOK
}

// setJob records the job of a device. Its times are set here: those at which
// commands began it and changed its state.
func (t *tx) setJob(j cfs.Job) cfs.Kind {
	if !schema.ValidJob(&j) {
		return cfs.Invalid
	}
	if _, ok := t.get(schema.DeviceKey(j.Device)); !ok {
		return cfs.NotFound
	}
	old, ok := load(t, schema.JobKey(j.Device), schema.DecodeJob)
	anew := ok && (old.Kind != j.Kind || old.State >= cfs.JobDone && j.State < cfs.JobDone)
	if !ok || anew {
		j.StartedNS, j.ChangedNS = t.now, t.now
	} else if j.StartedNS, j.ChangedNS = old.StartedNS, old.ChangedNS; j.State != old.State {
		j.ChangedNS = t.now
	}
	if ok && j == *old {
		return cfs.KindOK
	}
	t.set(schema.JobKey(j.Device), schema.EncodeJob(&j))
	if ok {
		old.DoneBytes, old.TotalBytes = j.DoneBytes, j.TotalBytes
	}
	if !ok || j != *old {
		t.changeMap()
	}
	return cfs.KindOK
}

// feedDone records how far a device has followed the delete feed and drops the
// rows that every device has passed.
func (t *tx) feedDone(id cfs.DeviceID, pos uint64) cfs.Kind {
	dev, ok := load(t, schema.DeviceKey(id), schema.DecodeDevice)
	if !ok {
		return cfs.NotFound
	}
	if pos >= t.mark(schema.FeedNext) {
		return cfs.Invalid
	}
	if pos <= dev.FeedPos {
		return cfs.KindOK
	}
	dev.FeedPos = pos
	t.set(schema.DeviceKey(id), schema.EncodeDevice(dev))
	lowest := pos
	t.scan([]byte{schema.PrefixDevice}, []byte{schema.PrefixDevice + 1}, func(k, v []byte) bool {
		d, ok := schema.DecodeDevice(v)
		if !ok {
			t.corrupt(k)
			return false
		}
		if d.ID == id {
			d = dev
		}
		if d.State != cfs.StateOut {
			lowest = min(lowest, d.FeedPos)
		}
		return true
	})
	// The newest row always stays: by it a device that comes back from far behind
	// sees that it has missed others.
	lowest = min(lowest, t.mark(schema.FeedNext)-2)
	first := t.mark(schema.FeedFirst)
	for n := 0; first <= lowest && n < cfs.MaxCommandExtents; n++ {
		t.del(schema.FeedKey(first))
		first++
	}
	t.setMark(schema.FeedFirst, first)
	return cfs.KindOK
}
