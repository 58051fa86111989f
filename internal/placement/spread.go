package placement

import (
	"math"
	"slices"

	"github.com/claudefs/claudefs/cfs"
)

// spread says how thinly groups can be spread over labelled failure domains without leaving
// capacity unused. A domain with a share s of the capacity needs s times the width of a group in
// slots, on average. The zero value sets no limit.
type spread struct {
	// Both are indexed by domain number.
	most   []int  // slots of a group
	needed []bool // the domain should have a slot in every group
}

// newSpread returns the spread of a geometry over devices, with at most limit slots in a domain.
func (c *cluster) newSpread(g cfs.Geometry, devices []*device, limit int) spread {
	if !c.labelled {
		return spread{}
	}
	slots, total := make([]float64, len(c.m.Nodes)+1), 0.0
	for _, d := range devices {
		slots[d.domain] += float64(d.Capacity)
		total += float64(d.Capacity)
	}
	if total == 0 {
		return spread{}
	}
	width := float64(g.Total())
	for i := range slots {
		slots[i] *= width / total
	}
	// Domains that are almost equal count as equal, unless that wastes more than the tolerance.
	for _, slack := range [...]float64{shareTolerance, 1} {
		s, usable := spread{make([]int, len(slots)), make([]bool, len(slots))}, 0.0
		for i, n := range slots {
			s.most[i], s.needed[i] = min(limit, max(1, int(math.Ceil(n/slack)))), n*slack >= 1
			usable += min(n*shareTolerance, float64(s.most[i]))
		}
		if usable >= width-1e-9 {
			return s
		}
	}
	return spread{}
}

// allows reports whether a domain that has n slots of a group may get another.
func (s spread) allows(domain, n int) bool { return s.most == nil || n < s.most[domain] }

// lacking returns the needed domains in which none of the chosen devices is.
func (s spread) lacking(chosen []*device) (domains []int) {
	for domain, needed := range s.needed {
		if needed && !slices.ContainsFunc(chosen, func(d *device) bool { return d.domain == domain }) {
			domains = append(domains, domain)
		}
	}
	return domains
}

// spreadOf returns the spread that moves should keep for the groups of a geometry.
func (c *cluster) spreadOf(g cfs.Geometry) spread {
	s, ok := c.spreads[g]
	if !ok {
		s = c.newSpread(g, slices.DeleteFunc(slices.Clone(c.devices), (*device).Leaving), g.Total())
		c.spreads[g] = s
	}
	return s
}
