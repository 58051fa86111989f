package placement

import (
	"maps"
	"slices"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/layout"
)

// Outage describes a labelled failure domain in which most nodes are down.
type Outage struct {
	Domain string
	Nodes  []cfs.NodeID // that are down and have installed devices, in order
}

// Outages returns the failure domains that are down, ordered by name. Only nodes with installed
// devices count.
func Outages(m *cfs.Map) (list []Outage) {
	stores := map[cfs.NodeID]bool{}
	for i := range m.Devices {
		if d := &m.Devices[i]; !d.Draining {
			stores[d.ID.Node()] = true
		}
	}
	up, down := map[string]int{}, map[string][]cfs.NodeID{}
	for _, n := range m.Nodes {
		switch {
		case n.Domain == "" || !stores[n.ID]:
		case n.State >= cfs.StateDown:
			down[n.Domain] = append(down[n.Domain], n.ID)
		default:
			up[n.Domain]++
		}
	}
	for _, name := range slices.Sorted(maps.Keys(down)) {
		if len(down[name]) > up[name] {
			list = append(list, Outage{name, slices.Sorted(slices.Values(down[name]))})
		}
	}
	return list
}

// Deferral describes the shards that are not rebuilt, because that would take the users' reserve.
type Deferral struct {
	Bytes   uint64         // of those shards
	Devices []cfs.DeviceID // that had them, in order
	// Stalled are those of Devices of which no other shards are being filled or rewritten.
	Stalled []cfs.DeviceID
	// ReserveBytes is the file data that fits into the reserve.
	ReserveBytes uint64
	// ReducedBytes is the file data in the groups of those shards. ExposedBytes is the part of it
	// that will be left without parity.
	ReducedBytes, ExposedBytes uint64
}

// FindDeferral plans the running rebuilds to their end, and returns what the reserve holds back.
func FindDeferral(m *cfs.Map, usage Usage) (w Deferral) {
	if !slices.ContainsFunc(m.Jobs, evacuates) {
		return w
	}
	c := planFills(m, usage)
	rewritten, counted := c.affordableRewrites(), map[*group]bool{}
	writable, _ := layout.Current(m)
	waiting, moving := map[cfs.DeviceID]bool{}, map[cfs.DeviceID]bool{}
	for _, g := range m.Groups {
		for _, s := range g.Slots {
			if s.Filling && !c.device(s.Device).Leaving() {
				moving[s.Source] = true
			}
		}
	}
	for v := range c.waitingSlots {
		g := v.group
		moving[v.source.ID] = moving[v.source.ID] || rewritten[g]
		if !v.source.awaited || g.stripes == 0 || rewritten[g] || !writable.OK() && !v.hasCandidate() {
			continue
		}
		now, planned := c.spareShards(g)
		if now < 0 {
			continue // No space would let it be rebuilt.
		}
		w.Bytes += g.slotBytes
		waiting[v.source.ID] = true
		// The job of a device that failed while it was filling the slot lasts until the slot moves on.
		if to := g.on[v.slot]; to.awaited && to.evacuating() {
			waiting[to.ID] = true
		}
		if counted[g] {
			continue
		}
		counted[g] = true
		w.ReducedBytes += g.slotBytes * uint64(g.Geometry.K)
		if planned == 0 {
			w.ExposedBytes += g.slotBytes * uint64(g.Geometry.K)
		}
	}
	w.Devices = slices.Sorted(maps.Keys(waiting))
	w.Stalled = slices.DeleteFunc(slices.Clone(w.Devices), func(id cfs.DeviceID) bool { return moving[id] })
	w.ReserveBytes = writable.DataBytes(c.newReserve().bytes)
	return w
}

// RebuildShortage returns the node that holds the most shards, and how many bytes of them the
// reserve would keep from being rebuilt if it failed now. It returns zeros while a device is down
// or leaving, and if the other nodes could not keep the layout.
func RebuildShortage(m *cfs.Map, usage Usage) (largest cfs.NodeID, bytes uint64) {
	c, held := newCluster(m, usage), map[cfs.NodeID]uint64{}
	for _, d := range c.devices {
		if d.awaited || d.Leaving() && d.planned > 0 {
			return 0, 0
		}
		id := d.ID.Node()
		held[id] += d.planned
		if held[id] > held[largest] {
			largest = id
		}
	}
	target := layout.Target(m)
	after, _ := layout.Current(WithStopped(m, func(id cfs.DeviceID) bool { return id.Node() == largest }))
	if target.Protection().Nodes == 0 || after.Geometry != target.Geometry || after.Protection().Nodes == 0 {
		return 0, 0
	}
	for _, d := range c.devices {
		d.awaited = d.ID.Node() == largest
	}
	s := c.capacities()
	if budget := s.free - layout.Reserve(s.free, s.installed); held[largest] > budget {
		return largest, held[largest] - budget
	}
	return 0, 0
}
