package admin

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/claudefs/claudefs/admin/internal/conn"
	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/healthcheck"
	"github.com/claudefs/claudefs/internal/layout"
	"github.com/claudefs/claudefs/internal/printable"
	"github.com/claudefs/claudefs/internal/units"
	"github.com/claudefs/claudefs/wire/wirepb"
)

// HealthState summarizes a cluster's health.
type HealthState string

// The health states.
const (
	Healthy  HealthState = "healthy"
	Degraded HealthState = "degraded" // reads and writes work, but something has failed
	Critical HealthState = "critical" // data is unreadable or writes are blocked
)

const (
	// maxNamedDevices limits the devices that one problem lists.
	maxNamedDevices = 8
	// warnFullPercent is the share of used space from which Health warns.
	warnFullPercent = 80
)

// Health is the assessment of a cluster. Problems and Warnings are single lines for people.
type Health struct {
	State    HealthState `json:"state"`
	Problems []string    `json:"problems"` // the reasons for State
	Warnings []string    `json:"warnings"` // risks that do not affect State, unless muted
	// Reasons repeats the problems and warnings, root causes first, then their consequences. If
	// there are many of one kind, it has the first few and a count. Muted warnings come last.
	Reasons []Reason `json:"reasons"`
	// Failing has the code of every check that fails, muted or not.
	Failing []string `json:"failing"`
	// Silenced has the codes whose alerts must not fire, because of a mute or of maintenance.
	Silenced []string `json:"silenced"`
	Mutes    []Mute   `json:"mutes"`

	// These fields cover the groups that hold stripes. Bytes are file data, without parity.
	ReducedGroups    int    `json:"reduced_groups"` // readable, but some shards are unavailable
	ReducedBytes     uint64 `json:"reduced_bytes"`
	UnreadableGroups int    `json:"unreadable_groups"`
	UnreadableBytes  uint64 `json:"unreadable_bytes"`
	DoubtfulGroups   int    `json:"doubtful_groups"` // readable only as far as backfill has got
	DoubtfulBytes    uint64 `json:"doubtful_bytes"`
	FillingSlots     int    `json:"filling_slots"`
	// The lost groups are those of the unreadable ones that depend on devices which have failed or are
	// out. [Client.Lost] lists their files.
	LostGroups int    `json:"lost_groups"`
	LostBytes  uint64 `json:"lost_bytes"`
}

// Reason is a problem or a warning.
type Reason struct {
	Code     string `json:"code"`     // of its [Check]
	Severity string `json:"severity"` // "critical", "degraded" or "warning"
	Text     string `json:"text"`
	NextStep string `json:"next_step"` // sentences for people, with commands in double quotes
	Runbook  string `json:"runbook"`   // a URL
	Mutable  bool   `json:"mutable"`
	Muted    bool   `json:"muted,omitempty"`
	// Consequence is set if an earlier reason explains this one. NextStep is then empty.
	Consequence bool `json:"consequence,omitempty"`
	// Path is the directory that Text names in double quotes, if any.
	Path string `json:"path,omitempty"`
	// Summary is set if Text may contain other names than Path. It is Text without them.
	Summary string `json:"-"`
	// AnonymousStep is set if NextStep may contain names. It is NextStep without them.
	AnonymousStep string `json:"-"`
}

// report records the failure of a check, with the table's action as its next step. The caller may
// change the result until the next report.
func (h *Health) report(code healthcheck.Code, format string, args ...any) *Reason {
	check := code.Check()
	r := Reason{
		Code: string(code), Severity: string(check.Severity), Text: fmt.Sprintf(format, args...), NextStep: check.Action,
		Runbook: check.Runbook(), Mutable: check.Mutable(), Muted: h.isMuted(code),
	}
	switch {
	case r.Muted:
	case check.Severity == healthcheck.Warning:
		h.Warnings = append(h.Warnings, r.Text)
	default:
		if h.Problems = append(h.Problems, r.Text); h.State != Critical {
			h.State = HealthState(check.Severity)
		}
	}
	if !slices.Contains(h.Failing, r.Code) {
		h.Failing = append(h.Failing, r.Code)
	}
	h.Reasons = append(h.Reasons, r)
	return &h.Reasons[len(h.Reasons)-1]
}

// health assesses the cluster.
func (v *survey) health() Health {
	h := v.runChecks()
	h.Silenced = v.silenced(&h)
	return h
}

// runChecks runs the most serious checks first.
func (v *survey) runChecks() Health {
	h := Health{State: Healthy, Problems: []string{}, Warnings: []string{}, Reasons: []Reason{}, Failing: []string{}, Mutes: newMutes(v.Reply)}
	h.checkLeader(v)
	h.checkLoss(v)
	h.checkGroups(v)
	h.checkWrites(v)
	inOutage := h.checkOutages(v)
	h.checkDeferral(v.State)
	h.limit("nodes", func() { h.checkNodes(v, inOutage) })
	h.limit("metadata replicas", func() { h.checkReplicas(v) })
	h.limit("links and clients", func() { h.checkLinks(v) })
	h.limit("network paths", func() { h.checkPaths(v) })
	h.limit("clients with losses", func() { h.checkLosses(v) })
	h.limit("files with unsafe mappings", func() { h.checkMappedFiles(v) })
	h.limit("fault injection", func() { h.checkFaultInjection(v) })
	h.checkDevices(v)
	h.checkJobSpace(v.State)
	h.checkRewrites(v.State)
	h.limit("devices", func() {
		for _, server := range v.servers {
			h.checkDeviceFailures(v.State, server)
			h.checkDamage(v.State, server)
		}
	})
	h.limit("maintenance", func() { h.checkMaintenance(v.Map) })
	h.limit("vanished services", func() { h.checkVanished(v.vanished()) })
	h.limit("gateways", func() { h.checkGateways(v) })
	h.checkQuotas(v)
	h.checkGrants(v)
	h.checkTokens(v)
	h.limit("journal consumers", func() { h.checkJournal(v) })
	h.limit("backups", func() { h.checkBackups(v) })
	h.checkReplication(v)
	h.checkSchedules(v)
	h.limit("purges", func() { h.checkPurges(v) })
	h.checkRisks(v.State)
	h.checkRebuildSpace(v.State)
	h.checkLabels(v)
	h.checkDomains(v.State)
	h.checkHosts(v)
	h.checkVersions(v)
	h.checkTime(v)
	h.limit("clocks", func() { h.checkClocks(v) })
	h.limit("grown devices", func() { h.checkGrowth(v) })
	h.checkFileBackup(v)
	h.limit("file backups", func() { h.checkFileBackupRuns(v) })
	h.checkRefusal(v)
	h.putCausesFirst()
	return h
}

// checkLeader reports a cluster without a working leader.
func (h *Health) checkLeader(v *survey) {
	switch up, voters := v.reachableVoters(); {
	case v.FromLeader:
		return
	case v.lacksQuorum():
		h.report(healthcheck.NoQuorum, "no quorum: %d of %d voters reachable, %d required; reads and writes are blocked", up, voters, voters/2+1).NextStep = v.stepQuorum()
	case v.Reply.LeaderId == 0:
		h.report(healthcheck.NoLeader, "no leader: reads and writes are blocked until one is elected")
	default:
		h.report(healthcheck.LeaderUnresponsive, "the leader, node %d, is not responding", v.Reply.LeaderId)
		h.follows(v.nodeFailed(cfs.NodeID(v.Reply.LeaderId)))
	}
	h.report(healthcheck.StatusIncomplete, "this report is based on the last map of node %d, which may be stale", v.Reply.NodeId).NextStep = ""
	h.follows(true)
}

// missingSlots returns how many slots of a group have all their shards on absent devices, and the
// slots whose source is absent, and whose target has only the shards that were rebuilt.
func missingSlots(g *cfs.PG, absent func(cfs.DeviceID) bool) (whole int, partial []int) {
	for at, slot := range g.Slots {
		switch {
		case slot.Filling && !absent(slot.Source):
		case absent(slot.Device):
			whole++
		case slot.Filling:
			partial = append(partial, at)
		}
	}
	return whole, partial
}

// fillingSlots counts the slots of a group that are being backfilled. A move to a device that is
// out makes no progress: its slot is rebuilt like any other.
func fillingSlots(s *conn.State, g *cfs.PG) (n int) {
	for _, slot := range g.Slots {
		if d := s.Device(slot.Device); slot.Filling && d != nil && d.State != cfs.StateOut {
			n++
		}
	}
	return n
}

// drainsDevice reports whether a group's shards are moving off a device that is being removed.
func drainsDevice(s *conn.State, g *cfs.PG) bool {
	return slices.ContainsFunc(g.Slots, func(slot cfs.Slot) bool {
		source := s.Device(slot.Source)
		return slot.Filling && source != nil && source.Draining
	})
}

// checkGroups reports data with unavailable shards, unless checkLoss has.
func (h *Health) checkGroups(v *survey) {
	s, fillingGroups, moving := v.State, 0, healthcheck.Rebalancing
	unavailable := func(id cfs.DeviceID) bool {
		d := s.Device(id)
		return d == nil || d.State == cfs.StateDown || d.State == cfs.StateOut
	}
	for _, g := range s.Map.Groups {
		use := s.Usage[g.ID]
		if use.Stripes == 0 {
			continue
		}
		lost, partial := missingSlots(&g, unavailable)
		filling := fillingSlots(s, &g)
		if h.FillingSlots += filling; filling > 0 {
			fillingGroups++
		}
		if filling > 0 && (lost+len(partial) > 0 || drainsDevice(s, &g)) {
			moving = healthcheck.DataMoving
		}
		switch data := dataBytes(&g, use); {
		case v.loss.includes(g.ID):
		case lost > int(g.Geometry.M):
			h.UnreadableGroups, h.UnreadableBytes = h.UnreadableGroups+1, h.UnreadableBytes+data
		case lost+len(partial) > int(g.Geometry.M):
			h.DoubtfulGroups, h.DoubtfulBytes = h.DoubtfulGroups+1, h.DoubtfulBytes+data
		case lost+len(partial) > 0:
			h.ReducedGroups, h.ReducedBytes = h.ReducedGroups+1, h.ReducedBytes+data
		}
	}
	report := func(code healthcheck.Code, groups int, bytes uint64, step, condition string) {
		if groups > 0 {
			h.report(code, "%s of data in %s %s", units.Format(bytes), units.Count(groups, "group"), condition).NextStep = step
			h.follows(losesDevices(s))
		}
	}
	bringBack := action(healthcheck.DataUnreadable)
	report(healthcheck.DataUnreadable, h.UnreadableGroups-h.LostGroups, h.UnreadableBytes-h.LostBytes, bringBack, "cannot be read: too many devices are unavailable")
	report(healthcheck.DataReduced, h.DoubtfulGroups, h.DoubtfulBytes, bringBack, "may not be readable until its rebuild completes")
	report(healthcheck.DataReduced, h.ReducedGroups, h.ReducedBytes, action(healthcheck.DataReduced), "has reduced redundancy")
	if fillingGroups > 0 {
		h.report(moving, "backfilling %s in %s", units.Count(h.FillingSlots, "slot"), units.Count(fillingGroups, "group"))
		h.follows(losesDevices(s))
	}
}

// dataBytes returns the file data that a group's stripes hold.
func dataBytes(g *cfs.PG, use cfs.GroupUsage) uint64 {
	return use.RawBytes / uint64(g.Geometry.Total()) * uint64(g.Geometry.K)
}

// checkWrites reports why the cluster accepts no file data, if it does not.
func (h *Health) checkWrites(v *survey) {
	s := v.State
	total, free := s.Reply.Statfs.GetTotalBytes(), s.Reply.Statfs.GetFreeBytes()
	switch reason := layout.Blocked(s.Map); {
	case reason != "":
		h.report(healthcheck.WritesBlocked, "writes blocked: %s", reason)
		h.follows(losesDevices(s))
	case v.isFull():
		h.report(healthcheck.ClusterFull, "writes blocked: the cluster is full")
	case !slices.ContainsFunc(s.Map.Groups, func(g cfs.PG) bool { return g.Writable }):
		h.report(healthcheck.WritesBlocked, "writes blocked: no placement group is writable")
		h.follows(losesDevices(s))
	case total > 0 && free*100 <= total*(100-warnFullPercent):
		h.report(healthcheck.ClusterFilling, "the cluster is %s full", units.Percent(total-free, total))
	}
}

// checkNodes reports servers that are not up, or that the map wrongly shows as up.
func (h *Health) checkNodes(v *survey, inOutage map[cfs.NodeID]bool) {
	for _, server := range sortedBy(v.servers, func(s conn.Inspection) cfs.NodeID { return s.Node.ID }) {
		switch n := server.Node; {
		case n.State != cfs.StateUp:
			current, _ := v.Node(n.ID)
			h.report(healthcheck.NodeDown, "node %d is %v", n.ID, current.State).NextStep = h.unlessNeeded(stepNodeDown(v.State, n))
		case server.Err != nil:
			h.report(healthcheck.NodeDown, "node %d is unreachable: %s", n.ID, printable.Error(server.Err)).NextStep = h.unlessNeeded(stepNodeDown(v.State, n))
		default:
			continue
		}
		h.follows(v.lacksQuorum() && server.Node.Voter || inOutage[server.Node.ID])
	}
}

func (h *Health) checkMaintenance(m *cfs.Map) {
	for _, n := range m.Nodes {
		if n.MaintenanceUntilNS != 0 {
			h.report(healthcheck.Maintenance, "node %d is in maintenance until %s", n.ID, time.Unix(0, n.MaintenanceUntilNS).UTC().Format(time.RFC3339)).NextStep = stepEndMaintenance(n.ID)
		}
	}
}

// checkDevices reports the devices' states in the map. An empty device that is out is no problem.
func (h *Health) checkDevices(v *survey) {
	s, devices, reports, full := v.State, sortedDevices(v.Map), deviceReports(v.servers), v.isFull()
	down, wait := action(healthcheck.DeviceDown), action(healthcheck.DataMoving)
	for _, c := range []struct {
		code      healthcheck.Code
		condition string
		step      string
		applies   func(d *cfs.Device) bool
	}{
		{healthcheck.DeviceDown, "suspect", down, func(d *cfs.Device) bool { return d.State == cfs.StateSuspect }},
		{healthcheck.DeviceDown, "down", h.unlessNeeded(down), func(d *cfs.Device) bool { return d.State == cfs.StateDown }},
		{healthcheck.DeviceDown, "out and not yet rebuilt", h.unlessNeeded(wait), func(d *cfs.Device) bool { return d.State == cfs.StateOut && !d.Removed() && s.HoldsData(d.ID) }},
		{healthcheck.DataMoving, "removed and not yet rebuilt", wait, func(d *cfs.Device) bool { return d.Removed() && s.HoldsData(d.ID) }},
		{healthcheck.DataMoving, "draining", wait, func(d *cfs.Device) bool { return d.Draining && d.State != cfs.StateOut }},
		{healthcheck.DeviceFull, "full", action(healthcheck.DeviceFull), func(d *cfs.Device) bool { return d.Full && d.State != cfs.StateOut }},
	} {
		var ids []string
		explained := true
		for _, d := range devices {
			if !c.applies(&d) {
				continue
			}
			ids, explained = append(ids, d.ID.String()), explained && v.explainsDevice(&d, reports[d.ID], full)
			if d.Leaving() && v.loss.blocks(d.ID) {
				c.step = stepLostStripes
			}
		}
		switch more := len(ids) - maxNamedDevices; {
		case len(ids) == 1:
			h.report(c.code, "device %s is %s", ids[0], c.condition).NextStep = c.step
		case more > 0:
			h.report(c.code, "devices %s and %d more are %s", strings.Join(ids[:maxNamedDevices], ", "), more, c.condition).NextStep = c.step
		case len(ids) > 1:
			h.report(c.code, "devices %s are %s", strings.Join(ids, ", "), c.condition).NextStep = c.step
		default:
			continue
		}
		h.follows(explained)
	}
}

// checkDeviceFailures reports a server's failed devices and stopped reclaims.
func (h *Health) checkDeviceFailures(s *conn.State, server conn.Inspection) {
	for _, d := range server.Reply.GetDevices() {
		id := cfs.DeviceID(d.Id)
		if known := s.Device(id); d.Failed && known != nil && known.State != cfs.StateOut {
			h.report(healthcheck.DeviceFailed, "device %v has failed (%s)", id, printable.Quote(d.Path)).NextStep = h.unlessNeeded(stepReplace(id))
		}
		if d.ReclaimStoppedBytes > 0 {
			h.report(healthcheck.ReclaimStopped, `reclaim stopped on device %v: %s of shards are unreferenced without a matching delete; see "cfs admin device reclaim --help"`,
				id, units.Format(d.ReclaimStoppedBytes))
		}
	}
	for _, d := range server.Reply.GetFailedDevices() {
		id, path, cause := cfs.DeviceID(d.Id), printable.Quote(d.Path), printable.Error(errors.New(d.Error))
		served := slices.ContainsFunc(server.Reply.GetDevices(), func(o *wirepb.DeviceInfo) bool { return o.Id == d.Id })
		switch known := s.Device(id); {
		case known == nil || served:
			h.report(healthcheck.DeviceFailed, "node %d cannot use %s: %s", server.Node.ID, path, cause)
		case known.State != cfs.StateOut:
			h.report(healthcheck.DeviceFailed, "device %v has failed (%s): %s", id, path, cause).NextStep = h.unlessNeeded(stepUnopened(d))
		}
	}
}

// checkDamage reports shards that a server could not repair.
func (h *Health) checkDamage(s *conn.State, server conn.Inspection) {
	for _, d := range server.Reply.GetDevices() {
		id, shards := cfs.DeviceID(d.Id), units.Count(d.Unrepaired, "damaged shard")
		if d.Unrepaired >= cfs.MaxUnrepaired {
			shards = "at least " + shards
		}
		onlyCopy := func(g cfs.PG) bool {
			return g.Geometry.M == 0 && s.Usage[g.ID].Stripes > 0 && g.Slots[0].Device == id
		}
		switch {
		case d.Unrepaired == 0:
		case slices.ContainsFunc(s.Map.Groups, onlyCopy):
			h.report(healthcheck.DataDamaged, "device %v has %s without redundancy: that data is unreadable", id, shards)
		default:
			h.report(healthcheck.ShardsDamaged, "device %v has %s that could not be repaired yet", id, shards)
		}
	}
}

// checkJournal reports consumers that have lost changes or are about to.
func (h *Health) checkJournal(v *survey) {
	if v.consumersErr != nil {
		h.report(healthcheck.JournalUnknown, "cannot list the journal consumers: %s", printable.Error(v.consumersErr))
	}
	for _, c := range v.consumers {
		switch share := max(float64(c.Behind)/cfs.MaxJournalEntries, float64(c.BehindBytes)/cfs.MaxJournalBytes); {
		case strings.HasPrefix(c.Name, IndexConsumerPrefix):
			if c.Lost || share > 0.5 {
				h.report(healthcheck.IndexStopped, `the index of "cfs mgmt" is not being updated: its journal consumer is %s`, printable.Quote(c.Name))
			}
		case c.Lost:
			h.report(healthcheck.JournalConsumerLost, "journal consumer %s is lost: the journal dropped changes that it had not read", printable.Quote(c.Name))
		case share > 0.5:
			h.report(healthcheck.JournalConsumerLagging, "journal consumer %s is behind by %s (%s), %.0f%% of the journal's limit",
				printable.Quote(c.Name), units.Count(c.Behind, "change"), units.Format(c.BehindBytes), 100*share)
		}
	}
}

// checkRisks warns of configurations that work but tolerate less than an administrator may expect.
func (h *Health) checkRisks(s *conn.State) {
	target := layout.Target(s.Map)
	if target.OK() && target.Geometry.M == 0 {
		h.report(healthcheck.NoRedundancy, "no redundancy: losing a device loses data")
	}
	var weakBytes uint64
	weakest := target.Protection()
	for _, g := range s.Map.Groups {
		if p, use := g.Protection(), s.Usage[g.ID]; use.Stripes > 0 && p.Less(target.Protection()) {
			weakBytes += dataBytes(&g, use)
			if p.Less(weakest) {
				weakest = p
			}
		}
	}
	switch {
	case weakBytes > 0 && weakest.Devices == 0:
		h.report(healthcheck.DataUnderprotected, "%s of data has no redundancy until it is restriped", units.Format(weakBytes))
	case weakBytes > 0:
		h.report(healthcheck.DataUnderprotected, "%s of data survives only the loss of %s until it is restriped", units.Format(weakBytes), weakest)
	}
	voters := slices.DeleteFunc(slices.Clone(s.Map.Nodes), func(n cfs.Node) bool { return !n.Voter })
	switch len(voters) {
	case 1:
		h.report(healthcheck.FewVoters, "1 voter: the only copy of the metadata is in the data directory of node %d", voters[0].ID)
	case 2:
		h.report(healthcheck.FewVoters, `2 voters: losing either one loses quorum, until it returns or you run "cfs server recover"`)
	}
	if s.Map.Settings.ReclaimHeld {
		h.report(healthcheck.ReclaimHeld, `reclaim is held after a recovery: unreferenced shards keep their space until you run "cfs admin fsck"`)
	}
}
