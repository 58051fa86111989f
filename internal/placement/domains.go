package placement

import (
	"slices"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/layout"
)

// domainNumbers numbers the failure domains from 1. A node without a label is a domain of its own.
func domainNumbers(m *cfs.Map) map[cfs.NodeID]int {
	numbers, named := make(map[cfs.NodeID]int, len(m.Nodes)), map[string]int{}
	for i, n := range m.Nodes {
		if n.Domain == "" || named[n.Domain] == 0 {
			named[n.Domain] = i + 1
		}
		numbers[n.ID] = named[n.Domain]
	}
	return numbers
}

// rule limits the slots of a group on each device, node and failure domain.
type rule struct {
	layout.Layout
	perDomain int
	spread    spread // lowers perDomain for single domains
}

// newRule returns the rule for new groups on devices that l fits. It allows M slots in a domain, or
// as few more as possible. It allows fewer slots on a node than l if that leaves no capacity
// unused.
func newRule(l layout.Layout, devices []*device) rule {
	r := rule{Layout: l, perDomain: max(int(l.Geometry.M), 1)}
	for !r.fits(devices) && r.perDomain < l.Geometry.Total() {
		r.perDomain++
	}
	var total, largest uint64
	capacity := map[cfs.NodeID]uint64{}
	for _, d := range devices {
		capacity[d.ID.Node()] += d.Capacity
		total, largest = total+d.Capacity, max(largest, capacity[d.ID.Node()])
	}
	for {
		tighter := r
		tighter.PerNode--
		if !tighter.fits(devices) || exceedsShare(largest, total, tighter.PerNode, l.Geometry) {
			return r
		}
		r = tighter
	}
}

// withSpread returns r with as few slots in each domain as the devices allow.
func (c *cluster) withSpread(r rule, devices []*device) rule {
	thin := r
	if thin.spread = c.newSpread(r.Geometry, devices, r.perDomain); thin.fits(devices) {
		return thin
	}
	return r
}

// shareTolerance is the factor by which capacities may differ and still count as equal.
const shareTolerance = 1.05

// exceedsShare reports whether a part of the total capacity is clearly more than the given number
// of slots in every group can use.
func exceedsShare(part, total uint64, slots int, g cfs.Geometry) bool {
	return float64(part)*float64(g.Total()) > float64(total)*float64(slots)*shareTolerance
}

// allows reports whether a group that has the chosen devices may have another slot on d.
func (r rule) allows(chosen []*device, d *device) bool {
	inDomain, onNode, onDevice := 0, 0, 0
	for _, o := range chosen {
		if o.domain == d.domain {
			inDomain++
		}
		if o.ID.Node() == d.ID.Node() {
			onNode++
		}
		if o == d {
			onDevice++
		}
	}
	return inDomain < r.perDomain && r.spread.allows(d.domain, inDomain) && onNode < r.PerNode && onDevice < r.PerDevice
}

// fits reports whether a group can be formed from the devices. The limits are nested, so the order
// in which devices are chosen does not matter.
func (r rule) fits(devices []*device) bool {
	var chosen []*device
	for _, d := range devices {
		for r.allows(chosen, d) {
			if chosen = append(chosen, d); len(chosen) == r.Geometry.Total() {
				return true
			}
		}
	}
	return false
}

// holds reports whether a group obeys the rule.
func (r rule) holds(g *group) bool {
	for i, d := range g.on {
		if !r.allows(g.on[:i], d) {
			return false
		}
	}
	return g.Geometry == r.Geometry
}

// crowded reports whether slot i is in a domain that has more than M slots of the group.
func (g *group) crowded(i int) bool {
	n := 0
	for _, o := range g.on {
		if o.domain == g.on[i].domain {
			n++
		}
	}
	return n > max(int(g.Geometry.M), 1)
}

// DomainReport says how far a cluster can survive the loss of a failure domain.
type DomainReport struct {
	Geometry cfs.Geometry // of full stripes, with all devices up
	// PerDomain is the most shards of a new stripe in one domain, with all devices up. The loss of
	// a domain is survivable if it is at most Geometry.M.
	PerDomain int
	// Oversized names a domain that has more capacity than M shards of every stripe can fill.
	Oversized string
	// CrowdedBytes is the file data in groups that have more than M slots in one domain.
	CrowdedBytes uint64
}

// CheckDomains returns the zero report if no node has a label, or if stripes have no parity.
func CheckDomains(m *cfs.Map, usage Usage) DomainReport {
	l, ids := layout.Idle(m)
	if l.Geometry.M == 0 || !slices.ContainsFunc(m.Nodes, func(n cfs.Node) bool { return n.Domain != "" }) {
		return DomainReport{}
	}
	c := newCluster(m, usage)
	devices := c.lookup(ids)
	r := DomainReport{Geometry: l.Geometry, PerDomain: newRule(l, devices).perDomain}
	total, capacity := uint64(0), map[int]uint64{}
	for _, d := range devices {
		capacity[d.domain] += d.Capacity
		total += d.Capacity
	}
	for i, n := range m.Nodes { // A domain has the number of its first node.
		if n.Domain != "" && exceedsShare(capacity[i+1], total, int(l.Geometry.M), l.Geometry) {
			r.Oversized = n.Domain
		}
	}
	for _, g := range c.groups {
		for i := range g.on {
			if g.crowded(i) {
				r.CrowdedBytes += g.slotBytes * uint64(g.Geometry.K)
				break
			}
		}
	}
	return r
}
