package admincmd

import (
	"cmp"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/claudefs/claudefs/admin"
	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/cmd/internal/cli"
	"github.com/claudefs/claudefs/internal/printable"
	"github.com/claudefs/claudefs/internal/units"
)

// statusView returns a command that prints the status, or a part of it in detail.
func (f *adminFlags) statusView(name, short string, doc func(*admin.Status) any, plain func(io.Writer, *admin.Status) error) *cobra.Command {
	return f.command(name, short, 0, func(r *adminRun) error {
		s, err := r.Status(r.ctx)
		if err != nil {
			return err
		}
		return r.Print(doc(s), func(w io.Writer) error { return plain(w, s) })
	})
}

func (f *adminFlags) statusCommand() *cobra.Command {
	return f.statusView("status", "show the cluster's health and a summary", func(s *admin.Status) any { return s }, printStatus)
}

func (f *adminFlags) nodesCommand(name string) *cobra.Command {
	return f.statusView(name, "list the servers", nodesDoc, printNodes)
}

func nodesDoc(s *admin.Status) any { return map[string]any{"nodes": s.Nodes, "feature_level": s.Level} }

func (f *adminFlags) devicesCommand(name string) *cobra.Command {
	return f.statusView(name, "list the devices and their usage", func(s *admin.Status) any { return map[string]any{"devices": s.Devices} }, printDevices)
}

func (f *adminFlags) groupsCommand() *cobra.Command {
	return f.statusView("groups", "list the placement groups", func(s *admin.Status) any { return map[string]any{"groups": s.Groups} }, printGroups)
}

func printStatus(w io.Writer, s *admin.Status) error {
	leader := "none"
	if s.Leader != 0 {
		leader = fmt.Sprintf("node %d (%s)", s.Leader, s.LeaderAddr)
	}
	writable := 0
	for _, g := range s.Groups {
		if g.Writable && s.Leader != 0 {
			writable++
		}
	}
	t := cli.NewTable(w, "HEALTH", string(s.Health.State))
	addReasons(t, &s.Health)
	addChecks(t, &s.Health)
	t.Row("margin", s.Margin.Text)
	addRows(t, "rebuild", s.Rebuilds, func(r admin.PendingRebuild) string { return r.Text })
	for _, text := range s.Notes {
		t.Row("note", text)
	}
	t.Row("cluster", s.ClusterID)
	t.Row("security", s.Security)
	t.Row("level", s.Level)
	t.Row("leader", fmt.Sprintf("%s, term %s", leader, orUnknown(s.Term == 0, s.Term)))
	t.Row("nodes", nodeCounts(s))
	if domains := domainCounts(s); domains != "" {
		t.Row("domains", domains)
	}
	t.Row("devices", deviceCounts(s))
	layout := s.Layout.String()
	if s.Health.State != admin.Healthy {
		layout = strings.Replace(layout, "survives", "with all devices up it survives", 1)
	}
	t.Row("layout", layout)
	t.Row("groups", fmt.Sprintf("%d, %d writable", len(s.Groups), writable))
	addUsage(t, s)
	t.Row("backup", orUnknown(s.Unknown.Metadata, backupSummary(s.Backups)))
	t.Row("file backup", fileBackupSummary(s.FileBackup))
	if s.Replication != nil || s.Unknown.Replication {
		t.Row("replication", orUnknown(s.Unknown.Replication, s.Replication))
	}
	if s.Unknown.Gateways {
		t.Row("gateways", unknown)
	}
	addRows(t, "gateway", s.Gateways, func(g admin.Gateway) string {
		return fmt.Sprintf("%s at %s (%s)", g.Protocol, g.Addr, g.Name)
	})
	t.Row("map", fmt.Sprintf("version %d", s.MapVersion))
	t.Row("log", orUnknown(s.Unknown.Metadata, fmt.Sprintf("%d committed, %d applied, oldest entry %d", s.CommitIndex, s.AppliedIndex, s.FirstIndex)))
	addJobs(t, s.Jobs)
	addRows(t, "scan", s.Scans, func(scan admin.Scan) string { return fmt.Sprintf("%s, %.1f %% done", scan.Kind, scan.Percent) })
	return t.Flush()
}

// maxRowsOfAKind limits the rows that the summary has for one list.
const maxRowsOfAKind = 6

// addRows adds a row for each item. If there are too many, the last row counts the rest.
func addRows[T any](t *cli.Table, label string, items []T, text func(T) string) {
	for i, item := range items {
		if i == maxRowsOfAKind-1 && len(items) > maxRowsOfAKind {
			t.Row(label, fmt.Sprintf(`%d more: see "cfs admin status --json"`, len(items)-i))
			return
		}
		t.Row(label, text(item))
	}
}

// addJobs adds the unfinished jobs. If there are too many, it sums those of one kind and state.
func addJobs(t *cli.Table, all []admin.Job) {
	jobs := slices.DeleteFunc(slices.Clone(all), func(j admin.Job) bool {
		return j.State != cfs.JobRunning.String() && j.State != cfs.JobPaused.String()
	})
	if len(jobs) > maxRowsOfAKind {
		jobs = sumJobs(jobs)
	}
	for _, j := range jobs {
		t.Row("job", jobLine(&j))
	}
}

// sumJobs returns one job for each kind and state. Its Device is the number of devices.
func sumJobs(jobs []admin.Job) (sums []admin.Job) {
	var counts []int
	for _, j := range jobs {
		i := slices.IndexFunc(sums, func(sum admin.Job) bool { return sum.Kind == j.Kind && jobState(&sum) == jobState(&j) })
		if i < 0 {
			i, sums, counts = len(sums), append(sums, admin.Job{Kind: j.Kind, State: j.State, Waiting: j.Waiting}), append(counts, 0)
		}
		counts[i]++
		sums[i].Device = units.Count(counts[i], "device")
		sums[i].Done, sums[i].Total = sums[i].Done+j.Done, sums[i].Total+j.Total
	}
	return sums
}

// unknown stands for a value that no reachable server has.
const unknown = "unknown"

func orUnknown(missing bool, value any) string {
	if missing {
		return unknown
	}
	return fmt.Sprint(value)
}

// addReasons adds each cause with its next step, then the consequences and the warnings. The steps
// of warnings are shown only if there is no problem, and no step is shown twice.
func addReasons(t *cli.Table, h *admin.Health) {
	effects, shown := "effects", map[string]bool{}
	for _, r := range h.Reasons {
		if r.Muted {
			continue
		}
		label := ""
		if r.Severity == "warning" {
			label = "warning"
		} else if r.Consequence {
			label, effects = effects, ""
		}
		if t.Row(label, r.Text); r.NextStep != "" && !shown[r.NextStep] && (label == "" || h.State == admin.Healthy) {
			t.Row("next step", r.NextStep)
			shown[r.NextStep] = true
		}
	}
}

func addUsage(t *cli.Table, s *admin.Status) {
	space, size, missing := &s.Space, units.Format[uint64], s.Unknown
	t.Row("space", orUnknown(missing.Metadata, fmt.Sprintf("%s used, %s free of %s", size(space.Used), size(space.Free), size(space.Total))))
	amount := func(missing bool, bytes uint64) string {
		if missing {
			return "an unknown amount"
		}
		return size(bytes)
	}
	segments := ""
	if !missing.RawOccupied {
		segments = fmt.Sprintf(" (%s in segments)", size(space.RawOccupied))
	}
	t.Row("raw", fmt.Sprintf("%s of stripes, %s used on devices%s of %s",
		amount(missing.Metadata, space.RawLive), amount(missing.RawUsed, space.RawUsed), segments, size(space.RawCapacity)))
	t.Row("inodes", orUnknown(missing.Metadata, space.Inodes))
	if missing.Quotas {
		t.Row("quotas", unknown)
	}
	t.Row("sessions", orUnknown(missing.Metadata, s.Sessions))
}

// nodeCounts summarizes the servers. A server counts as up only if it also responded.
func nodeCounts(s *admin.Status) string {
	up, unreachable := 0, 0
	for _, n := range s.Nodes {
		switch {
		case n.State != cfs.StateUp.String():
		case n.Error != "":
			unreachable++
		default:
			up++
		}
	}
	return fmt.Sprintf("%d of %d up", up, len(s.Nodes)) + also(unreachable, "unreachable")
}

// domainCounts lists the failure domains and their sizes. It returns "" if no node has a label.
func domainCounts(s *admin.Status) string {
	nodes := map[string]int{}
	for _, n := range s.Nodes {
		nodes[n.FailureDomain]++
	}
	unlabelled := nodes[""]
	delete(nodes, "")
	if len(nodes) == 0 {
		return ""
	}
	var parts []string
	for _, name := range slices.Sorted(maps.Keys(nodes)) {
		parts = append(parts, fmt.Sprintf("%s (%s)", printable.Quote(name), units.Count(nodes[name], "node")))
	}
	if unlabelled > 0 {
		parts = append(parts, units.Count(unlabelled, "node")+" without a label")
	}
	return strings.Join(parts, ", ")
}

// deviceCounts summarizes the devices in the same way.
func deviceCounts(s *admin.Status) string {
	failed := map[cfs.NodeID]bool{}
	for _, n := range s.Nodes {
		failed[n.ID] = n.Error != ""
	}
	up, unreachable, out, removed := 0, 0, 0, 0
	for _, d := range s.Devices {
		switch {
		case d.Removed():
			removed++
		case d.State == cfs.StateOut.String():
			out++
		case d.State != cfs.StateUp.String():
		case failed[d.Node]:
			unreachable++
		default:
			up++
		}
	}
	return fmt.Sprintf("%d of %d up", up, len(s.Devices)-out-removed) +
		also(unreachable, "unreachable") + also(out, "out") + also(removed, "removed")
}

// also returns a further item for a list of counts, or "" if n is zero.
func also(n int, what string) string {
	if n == 0 {
		return ""
	}
	return fmt.Sprintf(", %d %s", n, what)
}

func printNodes(w io.Writer, s *admin.Status) error {
	const domainColumn = 4 // shown only if a node has a label
	labelled := domainCounts(s) != ""
	header := []string{"NODE", "ADDRESS", "STATE", "ROLE", "DEVICES", "VERSION", "LEVEL", "SUPPORTS", "REACHABLE"}
	if labelled {
		header = slices.Insert(header, domainColumn, "DOMAIN")
	}
	t := cli.NewTable(w, header...)
	for _, n := range s.Nodes {
		role := "storage"
		switch {
		case n.Leader:
			role = "leader"
		case n.Learner:
			role = "learner"
		case n.Voter:
			role = "voter"
		}
		devices := 0
		for _, d := range s.Devices {
			if d.Node == n.ID && d.State != cfs.StateOut.String() {
				devices++
			}
		}
		reachable := "yes"
		if n.Error != "" {
			reachable = "no: " + n.Error
		}
		if n.MaintenanceUntilNS != 0 {
			n.State += ",maintenance"
		}
		version, levels := versionCells(&n)
		row := []any{n.ID, n.Addr, n.State, role, devices, version, s.Level, levels, reachable}
		if labelled {
			row = slices.Insert(row, domainColumn, any(printable.Quote(cmp.Or(n.FailureDomain, "-"))))
		}
		t.Row(row...)
	}
	return t.Flush()
}

// versionCells returns the table cells for a server's version and feature levels.
func versionCells(n *admin.Node) (version, levels string) {
	if n.Version == "" {
		return "-", "-"
	}
	return n.Version, cfs.LevelRange{Min: n.MinLevel, Max: n.MaxLevel}.String()
}

func printDevices(w io.Writer, s *admin.Status) error {
	t := cli.NewTable(w, "DEVICE", "STATE", "JOB", "CAPACITY", "USED", "USE%", "OCCUPIED", "SCRUBBED", "DAMAGED", "UNREPAIRED", "UUID", "PATH")
	for _, d := range s.Devices {
		state := d.State
		switch {
		case d.Removed():
			state = "removed"
		case d.Draining:
			state += ",draining"
		}
		if d.Full {
			state += ",full"
		}
		occupied, scrubbed, damaged, unrepaired, path := "-", "-", "-", "-", "-"
		if r := d.Report; r != nil {
			if r.Failed {
				state += ",failed"
			}
			if path = r.Path; !r.Unopened {
				occupied, scrubbed = units.Format(r.Occupied), scrubCell(r)
				damaged, unrepaired = fmt.Sprint(r.Damaged), fmt.Sprint(r.Unrepaired)
			}
		}
		t.Row(d.ID, state, cmp.Or(d.Job, "-"), units.Format(d.Capacity),
			orUnknown(d.UsedUnknown, units.Format(d.Used)), orUnknown(d.UsedUnknown, units.Percent(d.Used, d.Capacity)),
			occupied, scrubbed, damaged, unrepaired, d.UUID, path)
	}
	return t.Flush()
}

// scrubCell returns the progress of the running scrub, or the age of the last complete one.
func scrubCell(r *admin.DeviceReport) string {
	if r.Scrubbing {
		return "now, " + units.Percent(min(r.Scrubbed, r.Live), r.Live)
	}
	return age(r.LastScrubNS)
}

// age returns the time since a Unix time in nanoseconds, in a single unit. Zero means never.
func age(ns int64) string {
	switch d := max(time.Since(time.Unix(0, ns)), 0); {
	case ns == 0:
		return "never"
	case d < time.Minute:
		return fmt.Sprintf("%ds ago", int(d.Seconds()))
	case d < time.Hour:
		return fmt.Sprintf("%dm ago", int(d.Minutes()))
	case d < 48*time.Hour:
		return fmt.Sprintf("%dh ago", int(d.Hours()))
	default:
		return fmt.Sprintf("%dd ago", int(d.Hours()/24))
	}
}

func printGroups(w io.Writer, s *admin.Status) error {
	t := cli.NewTable(w, "GROUP", "GEOMETRY", "EPOCH", "WRITABLE", "STRIPES", "BYTES", "SLOTS")
	for _, g := range s.Groups {
		writable := "no"
		if g.Writable && s.Leader != 0 {
			writable = "yes"
		}
		slots := make([]string, len(g.Slots))
		for i, slot := range g.Slots {
			slots[i] = slot.Device
			switch {
			case slot.Source != "":
				slots[i] += "(backfilling from " + slot.Source + ")"
			case slot.Filling:
				slots[i] += "(backfilling)"
			}
		}
		t.Row(g.ID, g.Geometry, g.Epoch, writable,
			orUnknown(s.Unknown.Metadata, g.Stripes), orUnknown(s.Unknown.Metadata, units.Format(g.RawBytes)), strings.Join(slots, " "))
	}
	return t.Flush()
}
