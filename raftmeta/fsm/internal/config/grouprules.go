package config

import (
	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/raftmeta/fsm/internal/schema"
)

// GroupRules decides which placement groups are valid. It reads each setting and device only once,
// because one plan can change thousands of groups. Those rows must not change while it is in use.
type GroupRules struct {
	state      Reader
	level      cfs.Level
	settings   cfs.Settings
	encryption cfs.Encryption
	devices    map[cfs.DeviceID]bool // those that are known to exist
}

// GroupRules returns the rules of a feature level.
func (r Reader) GroupRules(level cfs.Level) *GroupRules {
	return &GroupRules{state: r, level: level, settings: r.settings(), encryption: r.encryption(), devices: map[cfs.DeviceID]bool{}}
}

func (r *GroupRules) hasDevice(id cfs.DeviceID) bool {
	if !r.devices[id] {
		_, r.devices[id] = r.state.Get(schema.DeviceKey(id))
	}
	return r.devices[id]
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

// Check enforces the placement rule. A filling slot counts for its source too, which still has
// the shards.
//
// Below cfs.LevelLayouts a device has at most one slot and a node at most M. From that level on a
// device may have M slots, and checkSpread limits the slots of a node.
func (r *GroupRules) Check(g *cfs.PG) cfs.Kind {
	layouts, parity := r.level >= cfs.LevelLayouts, int(g.Geometry.M)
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
			if d != 0 && (!r.hasDevice(d) || slotsUsing(g.Slots, d) > perDevice) {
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
func (r *GroupRules) checkSpread(old, g *cfs.PG) bool {
	p := g.Protection()
	if old != nil {
		return p.Nodes > 0 || old.Protection().Nodes == 0
	}
	switch r.settings.Redundancy {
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

// mayEncrypt reports whether g may be created (old is nil) or may replace old, as far as keys go.
func (r *GroupRules) mayEncrypt(old, g *cfs.PG) bool {
	if old == nil {
		return g.Key == r.encryption.Key && (g.Key == 0) == (g.Salt == [len(g.Salt)]byte{})
	}
	return g.Key == old.Key && g.Salt == old.Salt && (!g.Writable || old.Writable || r.encryption.MayWrite(g))
}
