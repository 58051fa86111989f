package placement

import (
	"slices"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/layout"
)

// maxDetours bounds the sets of unreachable nodes that get groups of their own.
const maxDetours = 16

// planDetour opens groups without some nodes, in the best layout that the others allow, unless the
// plan already has one. It returns the groups to create in addition to those in created.
func (c *cluster) planDetour(nodes []cfs.NodeID, created []cfs.PG) []cfs.PG {
	l, ids := layout.Without(c.m, nodes)
	serves := func(g cfs.PG) bool {
		return g.Writable && g.Geometry == l.Geometry &&
			!slices.ContainsFunc(g.Slots, func(s cfs.Slot) bool { return slices.Contains(nodes, s.Device.Node()) })
	}
	if !l.OK() || slices.ContainsFunc(created, serves) || slices.ContainsFunc(c.groups, func(g *group) bool { return serves(g.PG) }) {
		return nil
	}
	if !c.scattered {
		return c.openRing(ringGroups(interleave(ids), l))
	}
	p := c.newPool(l, c.lookup(ids), minTarget)
	p.reopen(p.keep())
	return p.create(MaxGroups - len(c.groups) - len(created))
}
