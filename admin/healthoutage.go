package admin

import (
	"fmt"
	"strings"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/healthcheck"
	"github.com/claudefs/claudefs/internal/placement"
	"github.com/claudefs/claudefs/internal/printable"
	"github.com/claudefs/claudefs/internal/units"
)

// checkOutages reports the failure domains that are down, and the rebuilds that wait for them. It
// returns the nodes whose state those reasons explain.
func (h *Health) checkOutages(v *survey) (explained map[cfs.NodeID]bool) {
	explained = map[cfs.NodeID]bool{}
	for _, o := range placement.Outages(v.Map, groupUsage(v.State)) {
		name := printable.Quote(o.Domain)
		if len(o.Nodes) > 1 {
			h.report(healthcheck.DomainDown, "failure domain %s is down: nodes %s", name, joinNodes(o.Nodes)).NextStep = h.unlessNeeded(action(healthcheck.DomainDown))
			for _, id := range o.Nodes {
				explained[id] = true
			}
		}
		if o.WaitingBytes == 0 {
			continue
		}
		exposed := ""
		if o.ExposedBytes > 0 {
			exposed = fmt.Sprintf("; %s of data has no parity until then", units.Format(o.ExposedBytes))
		}
		h.report(healthcheck.RebuildWaiting,
			"the rebuild of %s in failure domain %s is waiting, to leave an eighth of the space free%s",
			units.Format(o.WaitingBytes), name, exposed).NextStep = h.unlessNeeded(stepContinueRebuild(o.Nodes))
	}
	return explained
}

func stepContinueRebuild(nodes []cfs.NodeID) string {
	drain := fmt.Sprintf(`"cfs admin node drain %d"`, nodes[0])
	if len(nodes) > 1 {
		drain += fmt.Sprintf(" and the same for the other nodes (%s)", joinNodes(nodes[1:]))
	}
	return action(healthcheck.RebuildWaiting) + " If it is lost permanently, run " + drain +
		". The rebuild then continues, and may fill the cluster."
}

func joinNodes(nodes []cfs.NodeID) string {
	names := make([]string, len(nodes))
	for i, id := range nodes {
		names[i] = fmt.Sprint(id)
	}
	return strings.Join(names, ", ")
}
