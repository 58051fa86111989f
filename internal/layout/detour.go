package layout

import (
	"cmp"
	"slices"

	"github.com/claudefs/claudefs/cfs"
)

// Without is Current as if some nodes were down.
func Without(m *cfs.Map, nodes []cfs.NodeID) (Layout, []cfs.DeviceID) {
	rest := *m
	rest.Nodes = slices.DeleteFunc(slices.Clone(m.Nodes), func(n cfs.Node) bool { return slices.Contains(nodes, n.ID) })
	return Current(&rest)
}

// Detours returns the writable groups that are weaker or narrower than the best ones. They exist
// only for clients that cannot reach every node, and other writers leave them alone.
func Detours(m *cfs.Map) map[cfs.PGID]bool {
	current, _ := Current(m)
	promised := current.Protection()
	// survives counts the promised kinds of loss, of a device and of a node, that a group survives.
	survives := func(g *cfs.PG) int {
		p := g.Protection()
		return min(p.Devices, promised.Devices, 1) + min(p.Nodes, promised.Nodes, 1)
	}
	best, widest := 0, uint8(0)
	for i := range m.Groups {
		if g := &m.Groups[i]; g.Writable && cmp.Or(survives(g)-best, cmp.Compare(g.Geometry.K, widest)) > 0 {
			best, widest = survives(g), g.Geometry.K
		}
	}
	detours := map[cfs.PGID]bool{}
	for i := range m.Groups {
		if g := &m.Groups[i]; g.Writable && (survives(g) < best || g.Geometry.K < widest && g.Geometry != cfs.Geo1p2) {
			detours[g.ID] = true
		}
	}
	return detours
}
