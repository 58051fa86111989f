package placement

import (
	"maps"
	"slices"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/layout"
)

// A rack that is down usually returns with its data, and rebuilding it can take all free space.
// Automatic rebuilds of such a domain therefore leave a reserve to users. Removing a device
// declares it lost, and lifts that limit for its slots.

// downDomains returns the labelled failure domains in which most nodes are down. It does not
// require all, because the servers of a rack return one by one: the first must not start an
// unlimited rebuild of the others. Only nodes with installed devices count.
func downDomains(m *cfs.Map) map[string]bool {
	if !slices.ContainsFunc(m.Nodes, func(n cfs.Node) bool { return n.Domain != "" && n.State >= cfs.StateDown }) {
		return nil
	}
	stores := map[cfs.NodeID]bool{}
	for i := range m.Devices {
		if d := &m.Devices[i]; !d.Draining {
			stores[d.ID.Node()] = true
		}
	}
	lead, down := map[string]int{}, map[string]bool{}
	for _, n := range m.Nodes {
		switch {
		case n.Domain == "" || !stores[n.ID]:
		case n.State >= cfs.StateDown:
			lead[n.Domain]++
		default:
			lead[n.Domain]--
		}
	}
	for name, n := range lead {
		if n > 0 {
			down[name] = true
		}
	}
	return down
}

// reserve is the free space that the rebuild of awaited devices leaves to users: an eighth of the
// installed capacity, shared evenly by the devices that remain. The zero value limits no device.
type reserve struct {
	share  float64 // of each remaining device's capacity
	budget uint64  // free bytes above the reserve
}

func (c *cluster) newReserve() reserve {
	var installed, remaining, free uint64
	for _, d := range c.devices {
		if !d.Draining {
			installed += d.Capacity
		}
		if !d.Leaving() && !d.awaited {
			remaining += d.Capacity
			free += d.free()
		}
	}
	return reserve{share: float64(installed/layout.ReserveParts) / float64(max(remaining, 1)), budget: layout.Spare(free, installed)}
}

// allows reports whether a device has more than its share of the reserve free.
func (r *reserve) allows(d *device) bool { return r.share == 0 || d.share(d.free()) > r.share }

// take subtracts n bytes from the budget.
func (r *reserve) take(n uint64) { r.budget -= min(r.budget, n) }

// anyAwaited reports whether a failure domain is down.
func (c *cluster) anyAwaited() bool {
	return slices.ContainsFunc(c.devices, func(d *device) bool { return d.awaited })
}

// affordableRewrites returns the groups that only the restriper can repair after the loss of a
// domain, because their geometry no longer fits. It takes the weakest first, as far as the reserve
// allows.
func (c *cluster) affordableRewrites() map[*group]bool {
	if !c.anyAwaited() {
		return nil
	}
	l, _ := layout.Current(c.m)
	if !l.OK() {
		return nil
	}
	r, groups := c.newReserve(), map[*group]bool{}
	for _, s := range c.repairOrder() {
		g := s.group
		if groups[g] || !c.needsTarget(g, s.slot) {
			continue
		}
		if v := c.vacate(g, s.slot); !v.source.awaited || v.hasCandidate() {
			continue
		}
		growth := g.slotBytes * uint64(g.Geometry.K) * uint64(l.Geometry.Total()) / uint64(l.Geometry.K)
		for _, d := range g.on {
			if !d.Leaving() && !d.awaited {
				growth -= min(growth, g.slotBytes)
			}
		}
		if growth <= r.budget {
			r.take(growth)
			groups[g] = true
		}
	}
	return groups
}

// Outage describes a failure domain that is down.
type Outage struct {
	Domain string
	Nodes  []cfs.NodeID // that are down and have installed devices, in order
	// WaitingBytes is the size of the shards that are not rebuilt, because that would take the
	// users' reserve.
	WaitingBytes uint64
	// ExposedBytes is the file data in the groups of those shards that will be left without parity.
	ExposedBytes uint64
	// Waiting has the devices of those shards, in order, unless the restriper can free some of a
	// device's other shards.
	Waiting []cfs.DeviceID
}

// Outages returns the failure domains that are down, ordered by name.
func Outages(m *cfs.Map, usage Usage) (list []Outage) {
	down := downDomains(m)
	if len(down) == 0 {
		return nil
	}
	c := planFills(m, usage, down)
	byName, domain := map[string]*Outage{}, map[cfs.NodeID]string{}
	for _, n := range m.Nodes {
		domain[n.ID] = n.Domain
	}
	for name := range down {
		byName[name] = &Outage{Domain: name}
	}
	for _, d := range c.devices {
		if o := byName[domain[d.ID.Node()]]; d.awaited && !slices.Contains(o.Nodes, d.ID.Node()) {
			o.Nodes = append(o.Nodes, d.ID.Node())
		}
	}
	rewritten, counted := c.affordableRewrites(), map[*group]bool{}
	writable, _ := layout.Current(m)
	waiting, restriped := map[cfs.DeviceID]bool{}, map[cfs.DeviceID]bool{}
	for v := range c.waitingSlots {
		g := v.group
		restriped[v.source.ID] = restriped[v.source.ID] || rewritten[g]
		if !v.source.awaited || rewritten[g] || !writable.OK() && !v.hasCandidate() {
			continue
		}
		o := byName[domain[v.source.ID.Node()]]
		o.WaitingBytes += g.slotBytes
		waiting[v.source.ID] = true
		if _, planned := c.spareShards(g); planned == 0 && !counted[g] {
			counted[g] = true
			o.ExposedBytes += g.slotBytes * uint64(g.Geometry.K)
		}
	}
	for _, id := range slices.Sorted(maps.Keys(waiting)) {
		if o := byName[domain[id.Node()]]; !restriped[id] {
			o.Waiting = append(o.Waiting, id)
		}
	}
	for _, name := range slices.Sorted(maps.Keys(byName)) {
		list = append(list, *byName[name])
	}
	return list
}
