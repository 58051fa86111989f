package placement

import (
	"slices"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/layout"
)

// planRing makes exactly the groups of the ring writable, and returns those that must be created.
func (c *cluster) planRing(layouts []layout.Layout, devices []cfs.DeviceID) (missing []cfs.PG) {
	ring := interleave(devices)
	for _, l := range layouts {
		missing = append(missing, ringGroups(ring, l)...)
	}
	for _, g := range c.groups {
		g.Writable = false
	}
	return c.openRing(missing)
}

// openRing makes the existing groups among the wanted ones writable, and returns the others.
func (c *cluster) openRing(wanted []cfs.PG) (missing []cfs.PG) {
	missing = wanted
	for _, g := range c.groups {
		at := slices.IndexFunc(missing, func(w cfs.PG) bool {
			return w.Geometry == g.Geometry && slices.Equal(w.Slots, g.Slots) && c.m.Encryption.MayWrite(&g.PG)
		})
		if at >= 0 {
			g.Writable, missing = true, slices.Delete(missing, at, at+1)
		}
	}
	return missing
}

// interleave orders the devices round-robin by node, so that neighbours are on different nodes.
func interleave(devices []cfs.DeviceID) []cfs.DeviceID {
	perNode := map[cfs.NodeID][]cfs.DeviceID{}
	var nodes []cfs.NodeID
	for _, d := range devices {
		if len(perNode[d.Node()]) == 0 {
			nodes = append(nodes, d.Node())
		}
		perNode[d.Node()] = append(perNode[d.Node()], d)
	}
	slices.Sort(nodes)
	for _, n := range nodes {
		slices.Sort(perNode[n])
	}
	var ring []cfs.DeviceID
	for depth := 0; ; depth++ {
		before := len(ring)
		for _, n := range nodes {
			if depth < len(perNode[n]) {
				ring = append(ring, perNode[n][depth])
			}
		}
		if len(ring) == before {
			return ring
		}
	}
}

// ringGroups returns one group for each start on the ring, so that every device holds the first
// shard of one. Groups spread over the nodes as evenly as possible. It returns nil if the layout
// does not fit the ring.
func ringGroups(ring []cfs.DeviceID, l layout.Layout) []cfs.PG {
	if !l.Fits(ring) {
		return nil
	}
	for tighter := l; tighter.Fits(ring); tighter.PerNode-- {
		l = tighter
	}
	groups := make([]cfs.PG, len(ring))
	for start := range ring {
		groups[start] = cfs.PG{Geometry: l.Geometry, Slots: takeSlots(ring, start, l), Writable: true}
	}
	return groups
}

// takeSlots walks the ring from start, once for each shard that a device may hold, and skips
// devices whose node has reached its limit. The layout must fit the ring.
func takeSlots(ring []cfs.DeviceID, start int, l layout.Layout) []cfs.Slot {
	slots := make([]cfs.Slot, 0, l.Geometry.Total())
	onNode := map[cfs.NodeID]int{}
	for i := start; len(slots) < cap(slots); i++ {
		if d := ring[i%len(ring)]; onNode[d.Node()] < l.PerNode {
			onNode[d.Node()]++
			slots = append(slots, cfs.Slot{Device: d})
		}
	}
	return slots
}
