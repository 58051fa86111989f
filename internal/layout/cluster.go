package layout

import (
	"fmt"
	"maps"
	"slices"

	"github.com/claudefs/claudefs/cfs"
)

// devicesOf returns the devices of a map for which keep is true.
func devicesOf(m *cfs.Map, keep func(*cfs.Device) bool) []cfs.DeviceID {
	var ids []cfs.DeviceID
	for i := range m.Devices {
		if keep(&m.Devices[i]) {
			ids = append(ids, m.Devices[i].ID)
		}
	}
	return ids
}

// installed returns the devices that no administrator is removing, whether they are up or not.
func installed(m *cfs.Map) []cfs.DeviceID {
	return devicesOf(m, func(d *cfs.Device) bool { return !d.Draining })
}

// live returns the devices that take shards now. It includes full ones if withFull is set.
func live(m *cfs.Map, withFull bool) []cfs.DeviceID {
	up := map[cfs.NodeID]bool{}
	for _, n := range m.Nodes {
		up[n.ID] = n.State == cfs.StateUp || n.State == cfs.StateSuspect
	}
	return devicesOf(m, func(d *cfs.Device) bool {
		v := *d
		v.Full = v.Full && !withFull
		return v.Usable() && up[d.ID.Node()]
	})
}

// Target returns the layout that the cluster uses when all its devices are up.
func Target(m *cfs.Map) Layout { return Best(installed(m), m.Settings.Redundancy) }

// Current returns the layout for new stripes and the devices that take them.
//
// A cluster that normally gives each shard its own device keeps doing so while it can. Full devices
// are left out unless that would weaken the layout, because lack of space must not cost redundancy.
func Current(m *cfs.Map) (Layout, []cfs.DeviceID) {
	floor, spread := m.Settings.Redundancy, Target(m).PerDevice == 1
	all, roomy := live(m, true), live(m, false)
	best := choose(all, floor, spread)
	if len(roomy) < len(all) {
		if l := choose(roomy, floor, spread); l.OK() && !l.Protection().Less(best.Protection()) {
			return l, roomy
		}
	}
	return best, all
}

// Awaited is Current as if all the devices that Free counts were up.
func Awaited(m *cfs.Map) (Layout, []cfs.DeviceID) {
	devices := slices.Sorted(maps.Keys(Free(m, nil)))
	return Best(devices, m.Settings.Redundancy), devices
}

// Idle is Current as if all installed devices were up.
func Idle(m *cfs.Map) (Layout, []cfs.DeviceID) { return Target(m), installed(m) }

// Automatic returns the strongest setting that the best layout of the installed devices satisfies.
func Automatic(m *cfs.Map) cfs.Redundancy { return strongest(installed(m)) }

func strongest(devices []cfs.DeviceID) cfs.Redundancy {
	if l := Best(devices, cfs.RedundancyNode); l.OK() {
		return l.Redundancy()
	}
	return Best(devices, cfs.RedundancyDevice).Redundancy()
}

// Proven is Automatic, but no stronger than the live devices allow. A failed device and its
// replacement must not count as two.
func Proven(m *cfs.Map) cfs.Redundancy {
	devices := live(m, true)
	proven := max(Automatic(m), strongest(devices))
	if proven == cfs.RedundancyTwoDevices && strongest(withoutExtra(devices)) != proven {
		return cfs.RedundancyNode // After the replacement, the loss of a node would block writes.
	}
	return proven
}

// withoutExtra leaves out one device of a node that has more than every other node, because it may
// be a replacement whose predecessor is about to be removed.
func withoutExtra(devices []cfs.DeviceID) []cfs.DeviceID {
	counts, most, extra := map[cfs.NodeID]int{}, 0, cfs.DeviceID(0)
	for _, d := range devices {
		if counts[d.Node()]++; counts[d.Node()] > most {
			most, extra = most+1, d
		} else if counts[d.Node()] == most {
			extra = 0
		}
	}
	return slices.DeleteFunc(devices, func(d cfs.DeviceID) bool { return d == extra })
}

// ParseRedundancy parses "auto" or the name of a cfs.Redundancy.
func ParseRedundancy(name string) (r cfs.Redundancy, auto bool, err error) {
	for r = range cfs.RedundancyNone + 1 {
		if r.String() == name {
			return r, false, nil
		}
	}
	if name != "auto" {
		err = fmt.Errorf("invalid redundancy %q: want auto, two-devices, node, device or none", name)
	}
	return 0, err == nil, err
}

// Blocked returns why the live devices cannot take writes, or "" if they can.
func Blocked(m *cfs.Map) string {
	l, devices := Current(m)
	if l.OK() {
		return ""
	}
	nodes := map[cfs.NodeID]bool{}
	for _, d := range devices {
		nodes[d.Node()] = true
	}
	floor := m.Settings.Redundancy
	return fmt.Sprintf("redundancy %q needs %s (usable devices: %d, nodes: %d)", floor, Needs(floor), len(devices), len(nodes))
}

// Needs describes the least hardware that satisfies a setting.
func Needs(r cfs.Redundancy) string {
	switch r {
	case cfs.RedundancyTwoDevices:
		return "3 devices on at least 2 nodes"
	case cfs.RedundancyNode:
		return "devices on 2 nodes"
	case cfs.RedundancyDevice:
		return "2 devices"
	}
	return "1 device"
}

// Unprotected reports whether the cluster stores data without redundancy or may start to.
func Unprotected(m *cfs.Map) bool {
	for i := range m.Groups {
		if m.Groups[i].Geometry.M == 0 {
			return true
		}
	}
	return m.Settings.Redundancy == cfs.RedundancyNone && !m.Settings.AutoRedundancy
}

// Free returns the bytes of each device that committed stripes do not take. Devices that are
// leaving have none. But if the others are too few to take writes, those that are out after an
// outage still count: the cluster is waiting for them, and is not full.
func Free(m *cfs.Map, usage []cfs.GroupUsage) map[cfs.DeviceID]uint64 {
	staying := devicesOf(m, func(d *cfs.Device) bool { return !d.Leaving() })
	waiting := len(staying) < len(m.Devices) && !Best(staying, m.Settings.Redundancy).OK()
	free := make(map[cfs.DeviceID]uint64, len(m.Devices))
	for i := range m.Devices {
		if d := &m.Devices[i]; !d.Leaving() || waiting && !d.Draining {
			free[d.ID] = d.Capacity
		}
	}
	if len(usage) == 0 {
		return free
	}
	raw := make(map[cfs.PGID]uint64, len(usage))
	for _, u := range usage {
		raw[u.PG] = u.RawBytes
	}
	for i := range m.Groups {
		g := &m.Groups[i]
		for _, s := range g.Slots {
			if n, ok := free[s.Device]; ok {
				free[s.Device] = n - min(n, raw[g.ID]/uint64(len(g.Slots)))
			}
		}
	}
	return free
}

// Space returns the file data that the cluster holds when it is full, and how much more fits now.
// Devices that are down but not yet out count, so the result does not change during a restart.
func Space(m *cfs.Map, usage []cfs.GroupUsage) (total, free uint64) {
	total = holds(m, Free(m, nil))
	return total, min(total, holds(m, Free(m, usage)))
}

// holds returns the file data that fits in the free bytes. When the smallest devices are full, the
// others go on in a narrower layout if that is as safe and enough space is left to be worth it.
func holds(m *cfs.Map, free map[cfs.DeviceID]uint64) (data uint64) {
	var capacity uint64
	for i := range m.Devices {
		capacity += m.Devices[i].Capacity
	}
	floor := m.Settings.Redundancy
	first := Best(slices.Collect(maps.Keys(free)), floor)
	for l := first; l.OK() && !l.Protection().Less(first.Protection()); {
		data += l.DataBytes(l.fill(free))
		before, left := len(free), uint64(0)
		for i := range m.Devices {
			if d := &m.Devices[i]; Exhausted(free[d.ID], d.Capacity) {
				delete(free, d.ID)
			}
			left += free[m.Devices[i].ID]
		}
		if len(free) == before || !WorthNarrowing(left, capacity) {
			break
		}
		l = choose(slices.Collect(maps.Keys(free)), floor, first.PerDevice == 1)
	}
	return data
}

// Exhausted reports whether a device or a cluster has next to no free space.
func Exhausted(free, capacity uint64) bool { return free <= capacity/128 }

// BlocksWrites reports whether a device has too little free space to stay in writable groups. A
// small device may lack room for a shard before it is exhausted. Writes are then refused, so it
// would never fill any further.
func BlocksWrites(free, capacity uint64) bool {
	return Exhausted(free, capacity) || free < min(cfs.MaxShardSize, capacity/32)
}

// WorthNarrowing reports whether a cluster has enough free space to replace the groups of its
// exhausted devices. Devices of equal size are exhausted together, and their groups stay.
func WorthNarrowing(free, capacity uint64) bool { return free > capacity/16 }

// ReserveParts is the fraction of the capacity, 1/ReserveParts, that background work leaves to
// users.
const ReserveParts = 8

// Reserve returns the space that a rebuild or a key rotation leaves to users, given the free space
// when it begins. Unlike optional work, it may always take a quarter of that.
func Reserve(free, capacity uint64) uint64 { return min(capacity/ReserveParts, ReservedPart(free)) }

// ReservedPart returns the most that a Reserve keeps of so many free bytes.
func ReservedPart(free uint64) uint64 { return free / 4 * 3 }

// Spare returns how much of the free space optional background work may fill.
func Spare(free, capacity uint64) uint64 { return free - min(free, capacity/ReserveParts) }

// RotationSpare returns how much of the free space the current key rotation may fill.
func RotationSpare(e cfs.Encryption, free, capacity uint64) uint64 {
	if e.ReserveBytes == 0 {
		return Spare(free, capacity)
	}
	return max(Spare(free, capacity), free-min(free, e.ReserveBytes))
}

// releaseGain is the least that giving up backups must add to the free space, as 1/releaseGain.
const releaseGain = 8

// LeastRelease returns how many bytes backups must free to be worth giving up.
func LeastRelease(free uint64) uint64 { return max(1, free/releaseGain) }

// WorthReleasing reports whether only the users' reserve is free, and the complete scheduled
// backups retain enough space to give way.
func WorthReleasing(backups []cfs.Backup, s cfs.Statfs) bool {
	var held uint64
	for _, b := range backups {
		if b.Scheduled && b.State == cfs.BackupComplete {
			held += b.HeldBytes
		}
	}
	return Spare(s.FreeBytes, s.TotalBytes) == 0 && held >= LeastRelease(s.FreeBytes)
}
