package admin

import (
	"fmt"
	"slices"
	"strings"

	"github.com/claudefs/claudefs/admin/internal/conn"
	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/healthcheck"
	"github.com/claudefs/claudefs/internal/placement"
	"github.com/claudefs/claudefs/internal/printable"
	"github.com/claudefs/claudefs/internal/units"
)

// checkOutages reports the failure domains that are down. It returns the nodes whose state those
// reasons explain.
func (h *Health) checkOutages(v *survey) (explained map[cfs.NodeID]bool) {
	explained = map[cfs.NodeID]bool{}
	for _, o := range placement.Outages(v.Map) {
		if len(o.Nodes) > 1 {
			h.report(healthcheck.DomainDown, "failure domain %s is down: nodes %s", printable.Quote(o.Domain), joinIDs(o.Nodes)).NextStep = h.unlessNeeded(action(healthcheck.DomainDown))
			for _, id := range o.Nodes {
				explained[id] = true
			}
		}
	}
	return explained
}

// checkDeferral reports the rebuilds that wait so that users keep their reserve.
func (h *Health) checkDeferral(s *conn.State) {
	w := placement.FindDeferral(s.Map, groupUsage(s))
	if w.Bytes == 0 {
		return
	}
	// Draining a node that is up would also give up its working devices.
	var nodes []cfs.NodeID
	var devices []cfs.DeviceID
	for _, id := range w.Devices {
		if n, err := s.Node(id.Node()); err == nil && n.State >= cfs.StateDown {
			nodes = append(nodes, n.ID)
		} else {
			devices = append(devices, id)
		}
	}
	nodes = slices.Compact(nodes)
	var owners, commands []string
	if len(nodes) > 0 {
		owners = append(owners, nameIDs("node", nodes))
		commands = append(commands, forEach(`"cfs admin node drain %v"`, "nodes", nodes))
	}
	if len(devices) > 0 {
		owners = append(owners, nameIDs("device", devices))
		commands = append(commands, forEach(`"cfs admin device replace %v PATH" or "cfs admin device remove %[1]v"`, "devices", devices))
	}
	risk := units.Format(w.ReducedBytes) + " of data has reduced redundancy until then"
	if w.ExposedBytes > 0 {
		risk += ", and " + units.Format(w.ExposedBytes) + " of it has no parity"
	}
	step := action(healthcheck.RebuildWaiting) + " If it is lost permanently, run " + strings.Join(commands, ", and ") +
		". The rebuild then continues, and may fill the cluster."
	h.report(healthcheck.RebuildWaiting, "the rebuild of %s from %s is waiting, to leave %s free; %s",
		units.Format(w.Bytes), strings.Join(owners, " and "), units.Format(w.ReserveBytes), risk).NextStep = h.unlessNeeded(step)
}

// checkRebuildSpace warns if the rebuild of the largest node would have to wait.
func (h *Health) checkRebuildSpace(s *conn.State) {
	if node, bytes := placement.RebuildShortage(s.Map, groupUsage(s)); bytes > 0 {
		h.report(healthcheck.RebuildSpaceLow, "if node %d fails, there is too little free space to rebuild %s of its shards", node, units.Format(bytes))
	}
}

// forEach returns a command for the first ID, and names the others.
func forEach[ID any](command, plural string, ids []ID) string {
	text := fmt.Sprintf(command, ids[0])
	if len(ids) > 1 {
		text += fmt.Sprintf(" and the same for the other %s (%s)", plural, joinIDs(ids[1:]))
	}
	return text
}

// nameIDs returns text such as "node 1" or "nodes 1, 2".
func nameIDs[ID any](noun string, ids []ID) string {
	switch more := len(ids) - maxNamedDevices; {
	case more > 0:
		return fmt.Sprintf("%ss %s and %d more", noun, joinIDs(ids[:maxNamedDevices]), more)
	case len(ids) > 1:
		noun += "s"
	}
	return noun + " " + joinIDs(ids)
}

func joinIDs[ID any](ids []ID) string {
	names := make([]string, len(ids))
	for i, id := range ids {
		names[i] = fmt.Sprint(id)
	}
	return strings.Join(names, ", ")
}
