package admin

import (
	"strings"

	"github.com/claudefs/claudefs/admin/internal/conn"
	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/healthcheck"
	"github.com/claudefs/claudefs/internal/placement"
	"github.com/claudefs/claudefs/internal/printable"
	"github.com/claudefs/claudefs/internal/units"
)

func groupUsage(s *conn.State) placement.Usage {
	return func(pg cfs.PGID) cfs.GroupUsage { return s.Usage[pg] }
}

// checkJobSpace reports rebuilds and drains that cannot finish for lack of space.
func (h *Health) checkJobSpace(s *conn.State) {
	short := placement.FindShortage(s.Map, groupUsage(s))
	if short.Bytes == 0 {
		return
	}
	if len(short.Devices) == 1 {
		id := short.Devices[0]
		h.report(healthcheck.JobNeedsSpace, "the %v of device %v is waiting for %s", s.Job(id).Kind, id, short)
		return
	}
	var ids []string
	for _, id := range short.Devices[:min(len(short.Devices), maxNamedDevices)] {
		ids = append(ids, id.String())
	}
	if len(ids) < len(short.Devices) {
		ids = append(ids, "...")
	}
	h.report(healthcheck.JobNeedsSpace, "the jobs of devices %s are waiting for %s", strings.Join(ids, ", "), short)
}

// checkLabels warns of failure domains that the cluster's feature level does not support yet.
func (h *Health) checkLabels(v *survey) {
	waiting := 0
	for _, server := range v.servers {
		if server.Reply.GetFailureDomain() != "" {
			waiting++
		}
	}
	if waiting > 0 && v.Map.Level < cfs.LevelScale {
		h.report(healthcheck.UpgradeUnfinished, "--failure-domain, which is set on %s, has no effect until the cluster is at feature level %d",
			units.Count(waiting, "node"), cfs.LevelScale)
	}
}

// checkDomains warns if stripes do not survive the loss of a failure domain, or will not.
func (h *Health) checkDomains(s *conn.State) {
	r := placement.CheckDomains(s.Map, groupUsage(s))
	parity := int(r.Geometry.M)
	if r.PerDomain > parity {
		h.report(healthcheck.FewDomains, "too few failure domains: one holds %d shards of a %s stripe, which survives the loss of only %d",
			r.PerDomain, r.Geometry, parity)
		return
	}
	if r.Oversized != "" {
		h.report(healthcheck.FewDomains, "failure domain %s has more than %d/%d of the capacity: once the others are full, new data will not survive its loss",
			printable.Quote(r.Oversized), parity, r.Geometry.Total())
	}
	if r.CrowdedBytes > 0 {
		h.report(healthcheck.DataUnderprotected, "%s of data does not survive the loss of a failure domain until its shards are moved", units.Format(r.CrowdedBytes)).NextStep = stepCrowded
	}
}
