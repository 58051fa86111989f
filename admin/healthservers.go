package admin

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/healthcheck"
	"github.com/claudefs/claudefs/internal/printable"
	"github.com/claudefs/claudefs/internal/units"
)

const (
	// maxClockSkew is the difference between clocks from which Health warns.
	maxClockSkew = time.Second
	// maxNamedNodes limits the nodes that are listed for one version.
	maxNamedNodes = 5
)

// checkVersions warns of a rolling upgrade that has not reached every server, or is not finished.
func (h *Health) checkVersions(v *survey) {
	nodes, supported := map[string][]cfs.NodeID{}, cfs.Level(0)
	for _, s := range v.servers {
		if s.Err == nil {
			nodes[s.Version] = append(nodes[s.Version], s.Node.ID)
			supported = min(cmp.Or(supported, s.Levels.Max), s.Levels.Max)
		}
	}
	if len(nodes) > 1 {
		var parts []string
		for _, version := range slices.Sorted(maps.Keys(nodes)) {
			parts = append(parts, printable.Quote(version)+" on "+describeNodes(nodes[version]))
		}
		h.report(healthcheck.MixedVersions, "the servers run different versions: %s", strings.Join(parts, "; "))
	} else if formed := v.Map.TLSOff || v.Map.CA != ""; formed && v.FromLeader && supported > v.Map.Level {
		h.report(healthcheck.UpgradeUnfinished, "the upgrade is not finished: the cluster is at feature level %d, and its servers support %d",
			v.Map.Level, supported)
	}
}

func describeNodes(nodes []cfs.NodeID) string {
	switch slices.Sort(nodes); {
	case len(nodes) == 1:
		return fmt.Sprint("node ", nodes[0])
	case len(nodes) > maxNamedNodes:
		return units.Count(len(nodes), "node")
	}
	return "nodes " + joinIDs(nodes)
}

// clockReading is a server's clock relative to the local one.
type clockReading struct {
	node          cfs.NodeID
	offset, error time.Duration
}

// checkClocks warns of the clocks that differ from the median one. The local clock cancels out, and
// a slow response causes no warning.
func (h *Health) checkClocks(v *survey) {
	var clocks []clockReading
	for _, s := range v.servers {
		if ns := s.Reply.GetClockNs(); ns != 0 && s.Err == nil { // Older servers report none.
			half := s.Received.Sub(s.Sent) / 2
			clocks = append(clocks, clockReading{s.Node.ID, time.Unix(0, ns).Sub(s.Sent.Add(half)), half})
		}
	}
	if len(clocks) < 2 {
		return
	}
	byOffset := sortedBy(clocks, func(c clockReading) time.Duration { return c.offset })
	median := byOffset[len(clocks)/2]
	// Of two medians, the one that is nearer to the local clock is more likely to be right.
	if other := byOffset[(len(clocks)-1)/2]; other.offset.Abs() < median.offset.Abs() {
		median = other
	}
	for _, c := range clocks {
		skew, direction := c.offset-median.offset, "ahead of"
		if skew < 0 {
			direction = "behind"
		}
		if skew.Abs()-c.error-median.error > maxClockSkew {
			h.report(healthcheck.ClockSkew, "the clock of node %d is %v %s that of node %d",
				c.node, units.FormatDuration(skew.Abs().Round(100*time.Millisecond)), direction, median.node)
		}
	}
}

// checkGrowth warns of drives that are larger than when they were formatted.
func (h *Health) checkGrowth(v *survey) {
	for _, server := range v.servers {
		for _, d := range server.Reply.GetDevices() {
			id := cfs.DeviceID(d.Id)
			if known := v.Device(id); d.GrownBytes > 0 && known != nil && !known.Draining {
				h.report(healthcheck.DeviceGrown, "device %v (%s) has grown by %s, which the cluster does not use",
					id, printable.Quote(d.Path), units.Format(d.GrownBytes))
			}
		}
	}
}
