package placement

import (
	"slices"
	"sync"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/layout"
)

// PlanGroups returns the changes (cfs.OpSetGroups) that move the slots of leaving devices and make
// the right groups writable, or nil. The caller gives each new encrypted group a random Salt.
//
// Each element of unreachable lists the nodes that some client cannot reach. If the minimum
// redundancy allows, groups without them are writable too.
func PlanGroups(m *cfs.Map, usage Usage, unreachable ...[]cfs.NodeID) []cfs.PG {
	c := planFills(m, usage)
	l, devices := layout.Current(m)
	layouts := []layout.Layout{l}
	if l.Geometry != cfs.Geo1p2 {
		layouts = append(layouts, l.Copies())
	}
	var created []cfs.PG
	if c.scattered {
		created = c.planScattered(layouts, devices)
	} else {
		created = c.planRing(layouts, devices)
	}
	for _, nodes := range unreachable[:min(len(unreachable), maxDetours)] {
		created = append(created, c.planDetour(nodes, created)...)
	}
	for i := range created {
		created[i].Key = m.Encryption.Key
	}
	return c.checked(append(c.changedGroups(), created...))
}

// DroppableGroups returns the groups that are empty and take no writes (cfs.OpDropGroups).
func DroppableGroups(m *cfs.Map, usage Usage) []cfs.PG {
	var drop []cfs.PG
	for _, g := range m.Groups {
		if !g.Writable && usage(g.ID).Stripes == 0 {
			drop = append(drop, g)
		}
	}
	return drop
}

// Stranded returns the groups whose data the restriper should rewrite: those with a slot that must
// move and that no device can take, and the surplus of a map that has too many small groups.
// It omits the groups whose rebuild would take the users' reserve (FindDeferral).
func Stranded(m *cfs.Map, usage Usage) map[cfs.PGID]bool {
	if len(m.Groups) <= maxSpareGroups(installed(m)) && !slices.ContainsFunc(m.Jobs, evacuates) {
		return nil
	}
	c, stranded := newCluster(m, usage), map[cfs.PGID]bool{}
	// Rewriting must not take the last of the space from the cluster's users.
	roomy := sync.OnceValue(func() bool {
		total, free := c.space(nil)
		return layout.WorthNarrowing(free, total)
	})
	for v := range c.waitingSlots {
		if !v.source.awaited && (!v.hasCandidate() || roomy() && v.target(&reserve{}) == nil) {
			stranded[v.group.ID] = true
		}
	}
	for g := range c.affordableRewrites() {
		stranded[g.ID] = true
	}
	for _, g := range c.surplusGroups() {
		if roomy() {
			stranded[g.ID] = true
		}
	}
	return stranded
}

// CanSpare reports whether the cluster could still write at its minimum redundancy without a device
// and those that are already leaving. Under cfs.RedundancyTwoDevices three copies do not suffice.
func CanSpare(m *cfs.Map, id cfs.DeviceID) bool {
	var stay []cfs.DeviceID
	for i := range m.Devices {
		if d := &m.Devices[i]; d.ID != id && !d.Leaving() {
			stay = append(stay, d.ID)
		}
	}
	l := layout.Best(stay, m.Settings.Redundancy)
	return l.OK() && (l.Geometry != cfs.Geo1p2 || m.Settings.Redundancy != cfs.RedundancyTwoDevices)
}
