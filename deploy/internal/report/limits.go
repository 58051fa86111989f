package report

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/claudefs/claudefs/deploy/internal/cost"
	"github.com/claudefs/claudefs/deploy/internal/topology"
)

// FastPath says whether hosts use an optional feature of the kernel or the hardware.
type FastPath struct {
	Node   string `json:"node"`
	Name   string `json:"name"`
	State  string `json:"state"` // "on", "off" or "unknown"
	Detail string `json:"detail"`
}

// Limit says whether the instances allow a target to be met.
type Limit struct {
	Target   string `json:"target"`
	Goal     string `json:"goal"`
	Possible string `json:"possible"` // "yes", "no" or "unknown"
	Detail   string `json:"detail"`
}

var yesOrNo = map[bool]string{true: "yes", false: "no"}

// CostLimit compares the instances' price with the target.
func CostLimit(perDay float64) Limit {
	return Limit{"cost", fmt.Sprintf("under %d USD a day", cost.DefaultWarn), yesOrNo[perDay < cost.DefaultWarn], fmt.Sprintf("%.2f USD a day for the instances alone", perDay)}
}

// NetworkLimits compares the sustained bandwidth with the targets. gbps has the baseline of each
// instance type in Gb/s.
func NetworkLimits(t *topology.Topology, gbps map[string]float64) []Limit {
	// link is a host that carries load bytes for each byte of a file.
	type link struct {
		topology.Node
		load float64
	}
	limit := func(target, goal string, links ...link) Limit {
		rate := func(l link) float64 { return gbps[l.Type] / 8 / l.load }
		l := slices.MinFunc(links, func(a, b link) int { return cmp.Compare(rate(a), rate(b)) })
		if rate(l) == 0 {
			return Limit{target, goal, "unknown", "EC2 lists no baseline bandwidth for " + l.Type}
		}
		return Limit{target, goal, yesOrNo[rate(l) > 1], fmt.Sprintf("at most %.3f GB/s after a burst: %s (%s) sustains %g Gb/s", rate(l), l.Name, l.Type, gbps[l.Type])}
	}
	servers := t.Servers(topology.SiteA)
	path := func(load float64) []link {
		links := []link{{t.First(topology.FUSEClient), load}}
		for _, n := range servers {
			links = append(links, link{n, load / float64(len(servers))})
		}
		return links
	}
	// One, two and more servers store stripes as 1+0, 2+2 and 4+2.
	written := []float64{1, 2, 1.5}[min(len(servers), 3)-1]
	return []Limit{
		limit(WriteThroughput, "over 1 GB/s", path(written)...),
		limit(ReadThroughput, "over 1 GB/s", path(1)...),
		limit(CrossSiteLag, "no backlog at 1 GB/s", link{t.First(topology.Conduit), 1}, link{servers[0], 1}, link{t.Servers(topology.SiteB)[0], 1}),
	}
}
