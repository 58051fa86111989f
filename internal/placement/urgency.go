package placement

import (
	"cmp"
	"math"
	"slices"

	"github.com/claudefs/claudefs/cfs"
)

// The urgencies that are not a number of spare shards.
const (
	// urgencyReturn is for a slot that may return to its source, which makes room for others.
	urgencyReturn = -1
	// urgencyUnreadable is for a slot that cannot be rebuilt until a device returns.
	urgencyUnreadable = math.MaxInt
)

// repair is a slot that the plan may have to change.
type repair struct {
	group *group
	slot  int
	// urgency is the number of shards that the group can lose before this slot is repaired, if its
	// more urgent slots are. Lower comes first.
	urgency int
}

// works reports whether the device's shards can be read.
func (d *device) works() bool { return d.State != 0 && d.State < cfs.StateDown }

// spareShards returns how many more shards a group can lose now, and when its fills are complete.
func (c *cluster) spareShards(g *group) (now, planned int) {
	now, planned = -int(g.Geometry.K), -int(g.Geometry.K)
	for i := range g.Slots {
		if c.holder(g, i).works() {
			now++
		}
		if !c.missing(g, i) {
			planned++
		}
	}
	return now, planned
}

// holder returns the device that has all shards of a slot.
func (c *cluster) holder(g *group, i int) *device {
	if s := g.Slots[i]; s.Filling {
		return c.device(s.Source)
	}
	return g.on[i]
}

// missing reports whether a slot's shards are unavailable, and no device is rebuilding them.
func (c *cluster) missing(g *group, i int) bool {
	return !c.holder(g, i).works() && !(g.Slots[i].Filling && g.on[i].works() && g.on[i].canFinish())
}

// rebuildDue reports whether the device is awaited, and its rebuild has yet to start.
func (d *device) rebuildDue() bool { return d.awaited && (d.State == cfs.StateDown || d.idle()) }

// repairOrder returns the slots that may return to their sources, that need a target, or whose
// rebuild is due. A group without parity gets one shard before any group gets its last.
func (c *cluster) repairOrder() (order []repair) {
	// Within a group, the slots that can be assigned most surely come first.
	classes := [...]func(g *group, i int) bool{
		func(g *group, i int) bool { return c.needsTarget(g, i) && !c.holder(g, i).awaited },
		func(g *group, i int) bool { return c.needsTarget(g, i) && c.holder(g, i).awaited },
		func(g *group, i int) bool {
			return !g.Slots[i].Filling && g.on[i].rebuildDue() && !g.on[i].evacuating()
		},
	}
	for _, g := range c.groups {
		affected := false
		for i, s := range g.Slots {
			if s.Filling && !c.device(s.Source).Leaving() {
				order = append(order, repair{g, i, urgencyReturn})
			}
			affected = affected || s.Filling || g.on[i].Leaving() || g.on[i].awaited
		}
		if !affected || g.stripes == 0 {
			continue
		}
		now, spare := c.spareShards(g)
		for _, inClass := range classes {
			for i := range g.Slots {
				switch {
				case !inClass(g, i):
				case now < 0:
					order = append(order, repair{g, i, urgencyUnreadable})
				case c.missing(g, i):
					order = append(order, repair{g, i, spare})
					spare++
				default: // A drain adds no redundancy.
					order = append(order, repair{g, i, int(g.Geometry.M)})
				}
			}
		}
	}
	slices.SortStableFunc(order, func(a, b repair) int { return cmp.Compare(a.urgency, b.urgency) })
	return order
}
