package admin

import (
	"slices"

	"github.com/claudefs/claudefs/admin/internal/conn"
	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/healthcheck"
)

// silenced returns the codes whose alerts must not fire. Maintenance silences a check that would
// pass if its servers were up, so a second failure still alerts. It silences no critical check.
func (v *survey) silenced(h *Health) []string {
	planned := slices.ContainsFunc(v.Map.Nodes, func(n cfs.Node) bool { return n.MaintenanceUntilNS != 0 })
	otherwise := h
	if other := v.withoutMaintenance(); other != nil {
		otherwise = new(other.runChecks())
	}
	codes := []string{}
	for _, c := range healthcheck.All() {
		explained := c.Severity != healthcheck.Critical && h.fails(c.Code) && !otherwise.fails(c.Code)
		if explained || planned && c.Planned || h.isMuted(c.Code) {
			codes = append(codes, string(c.Code))
		}
	}
	return codes
}

// fails reports whether a check fails.
func (h *Health) fails(code healthcheck.Code) bool {
	if code == healthcheck.ClusterDegraded {
		return h.State != Healthy
	}
	return slices.Contains(h.Failing, string(code))
}

// withoutMaintenance returns the survey as it would be if the servers that are absent for
// maintenance were up. It returns nil if there is none, or if the map is not current.
func (v *survey) withoutMaintenance() *survey {
	absent := map[cfs.NodeID]bool{}
	for _, s := range v.servers {
		if s.Node.MaintenanceUntilNS != 0 && (s.Err != nil || s.Node.State != cfs.StateUp) {
			absent[s.Node.ID] = true
		}
	}
	if len(absent) == 0 || !v.FromLeader {
		return nil
	}
	m := *v.Map
	m.Nodes, m.Devices = slices.Clone(m.Nodes), slices.Clone(m.Devices)
	for i, n := range m.Nodes {
		if absent[n.ID] {
			m.Nodes[i].State = cfs.StateUp
		}
	}
	for i, d := range m.Devices {
		if absent[d.ID.Node()] && d.State != cfs.StateOut {
			m.Devices[i].State = cfs.StateUp
		}
	}
	other := *v
	other.State = &conn.State{Reply: v.Reply, Map: &m, Usage: v.Usage, FromLeader: true}
	other.servers = slices.DeleteFunc(slices.Clone(v.servers), func(s conn.Inspection) bool { return absent[s.Node.ID] })
	other.assumedUp = absent
	return &other
}
