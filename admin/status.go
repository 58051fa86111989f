package admin

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/claudefs/claudefs/admin/internal/conn"
	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/printable"
	"github.com/claudefs/claudefs/internal/units"
	"github.com/claudefs/claudefs/pki"
	"github.com/claudefs/claudefs/wire/wirepb"
)

// Status describes a cluster. Its lists are ordered by ID. Sizes are in bytes, and points in time
// are nanoseconds since the Unix epoch.
type Status struct {
	Health       Health     `json:"health"`
	ClusterID    string     `json:"cluster_id"`
	Leader       cfs.NodeID `json:"leader"` // 0 if there is none
	LeaderAddr   string     `json:"leader_addr"`
	AnsweredBy   cfs.NodeID `json:"answered_by"` // the server whose view this is
	Term         uint64     `json:"term"`
	CommitIndex  uint64     `json:"commit_index"`
	AppliedIndex uint64     `json:"applied_index"`
	FirstIndex   uint64     `json:"first_index"` // oldest entry in the Raft log
	MapVersion   uint64     `json:"map_version"`
	Sessions     uint64     `json:"sessions"`
	Space        Space      `json:"space"`
	Jobs         []Job      `json:"jobs"`
	Scans        []Scan     `json:"scans"` // that have run for 10 s; only the leader knows them
	Nodes        []Node     `json:"nodes"`
	Devices      []Device   `json:"devices"`
	Groups       []Group    `json:"groups"`
	Gateways     []Gateway  `json:"gateways"` // by protocol and address; only the leader knows them
	Security     string     `json:"security"` // a summary for people
	Level        cfs.Level  `json:"feature_level"`
	Layout       Layout     `json:"layout"`
	Notes        []string   `json:"notes"` // facts about the setup that do not affect Health

	Backups BackupSummary `json:"backups"`
	// FileBackup is nil if it is unknown.
	FileBackup *FileBackup `json:"file_backup,omitempty"`
	// Replication is nil if the site has never been paired, or if no leader responded.
	Replication *ReplicationStatus `json:"replication,omitempty"`

	Margin   Margin           `json:"margin"`
	Rebuilds []PendingRebuild `json:"rebuilds"`
	Vanished []VanishedPart   `json:"vanished"`
	Unknown  Unknown          `json:"unknown"`
}

// Space holds the figures of statfs(2), and the raw figures, which include parity.
type Space struct {
	Total  uint64 `json:"total_bytes"`
	Free   uint64 `json:"free_bytes"`
	Used   uint64 `json:"used_bytes"`
	Inodes uint64 `json:"inodes"`

	RawLive     uint64 `json:"raw_live_bytes"`     // all shards of all stripes
	RawUsed     uint64 `json:"raw_used_bytes"`     // as the devices last reported to the leader
	RawOccupied uint64 `json:"raw_occupied_bytes"` // non-empty segments on reachable servers
	RawCapacity uint64 `json:"raw_capacity_bytes"` // of devices that are not out
}

// Scan is the progress of all background scans of one kind.
type Scan struct {
	Kind    string  `json:"kind"` // reclaim, repair, urgent, restripe or relocate
	Percent float64 `json:"percent"`
}

// Node describes a server.
type Node struct {
	ID      cfs.NodeID `json:"id"`
	Addr    string     `json:"addr"`
	State   string     `json:"state"` // the name of a cfs.State
	Voter   bool       `json:"voter"`
	Learner bool       `json:"learner,omitempty"`
	Leader  bool       `json:"leader"`
	Error   string     `json:"error,omitempty"` // why the server did not respond
	// FailureDomain is the label that the map records. A node without one is a domain of its own.
	FailureDomain string `json:"failure_domain,omitempty"`
	// MaintenanceUntilNS is when planned work on the node ends, or 0.
	MaintenanceUntilNS int64 `json:"maintenance_until_ns,omitempty"`

	// These fields are zero if the server is unreachable.
	HostName string    `json:"host_name,omitempty"`
	Version  string    `json:"version,omitempty"`
	MinLevel cfs.Level `json:"min_level,omitempty"`
	MaxLevel cfs.Level `json:"max_level,omitempty"`
}

// Gateway describes a running protocol gateway.
type Gateway struct {
	Protocol    string        `json:"protocol"`
	Addr        string        `json:"addr"`
	MetricsAddr string        `json:"metrics_addr,omitempty"`
	Name        string        `json:"name"` // of its session
	Session     cfs.SessionID `json:"session"`
}

// Device describes a device as the cluster map records it.
type Device struct {
	ID       string        `json:"id"` // NODE/SLOT; see ParseDeviceID
	Node     cfs.NodeID    `json:"node"`
	Slot     uint16        `json:"slot"`
	UUID     string        `json:"uuid"`
	State    string        `json:"state"` // the name of a cfs.State
	Draining bool          `json:"draining"`
	Full     bool          `json:"full"`
	Job      string        `json:"job,omitempty"` // kind and state of an unfinished job
	Capacity uint64        `json:"capacity_bytes"`
	Used     uint64        `json:"used_bytes"`
	FeedPos  uint64        `json:"feed_pos"`      // position in the delete feed
	Report   *DeviceReport `json:"own,omitempty"` // nil if the server did not report the device
	// UsedUnknown is set if neither the leader nor the device's server has reported Used.
	UsedUnknown bool `json:"used_unknown,omitempty"`
}

// Removed reports whether an administrator removed the device. A device that is only out may
// return.
func (d *Device) Removed() bool { return d.State == cfs.StateOut.String() && d.Draining }

// DeviceReport holds what only a device's own server knows.
type DeviceReport struct {
	Path            string `json:"path"`
	Failed          bool   `json:"failed"`
	Live            uint64 `json:"live_bytes"`
	Occupied        uint64 `json:"occupied_bytes"` // non-empty segments
	Records         uint64 `json:"records"`
	Scrubbing       bool   `json:"scrubbing"`
	Scrubbed        uint64 `json:"scrubbed_bytes"` // by the running scrub
	LastScrubNS     int64  `json:"last_scrub_ns"`  // end of the last complete scrub, or 0
	Damaged         uint64 `json:"damaged"`        // this and the next four count shards
	Missing         uint64 `json:"missing"`
	Repaired        uint64 `json:"repaired"`
	Unrepaired      uint64 `json:"unrepaired"`
	Reclaimed       uint64 `json:"reclaimed"`
	LastReconcileNS int64  `json:"last_reconcile_ns"`
	ReclaimStopped  uint64 `json:"reclaim_stopped_bytes"` // see Client.ResumeReclaim
	// SharesMetadataDisk is set if the device is a file on the data directory's file system.
	SharesMetadataDisk bool `json:"shares_metadata_disk"`
	// Unopened is set if the server could not open the device. Only Path and Failed are known.
	Unopened bool `json:"unopened,omitempty"`

	Used uint64 `json:"used_bytes"`
}

// Group describes a placement group.
type Group struct {
	ID       cfs.PGID  `json:"id"`
	Geometry string    `json:"geometry"` // K+M
	Epoch    cfs.Epoch `json:"epoch"`
	Writable bool      `json:"writable"`
	Stripes  uint64    `json:"stripes"`
	RawBytes uint64    `json:"raw_bytes"`
	Slots    []Slot    `json:"slots"`
}

// Slot names the device that stores one shard of each stripe in a group.
type Slot struct {
	Device  string `json:"device"`
	Filling bool   `json:"filling"`          // the device is being backfilled
	Source  string `json:"source,omitempty"` // the slot's previous device, during a backfill
}

// Status queries all servers and assesses the cluster's health. It succeeds if any server responds,
// even without a quorum; Health then says so.
func (c *Client) Status(ctx context.Context) (*Status, error) {
	v, err := c.survey(ctx)
	if err != nil {
		return nil, err
	}
	r := v.Reply
	s := &Status{
		Health: v.health(), ClusterID: r.ClusterId, AnsweredBy: cfs.NodeID(r.NodeId),
		Leader: cfs.NodeID(r.LeaderId), LeaderAddr: r.LeaderAddr, Term: r.Term,
		CommitIndex: r.CommitIndex, AppliedIndex: r.AppliedIndex, FirstIndex: r.FirstIndex,
		MapVersion: v.Map.Version, Sessions: r.Sessions, Level: v.Map.Level,
		Security: describeSecurity(v.Map), Layout: newLayout(v.Map), Jobs: newJobs(v.State, time.Now()),
		Nodes: newNodes(v.State, v.servers), Devices: newDevices(v.State, v.servers), Groups: newGroups(v.State),
	}
	c.adviseOnSpace(ctx, v, &s.Health)
	s.Space, s.Notes = newSpace(r.Statfs, s.Devices, s.Groups), newNotes(s.Devices)
	s.Backups = BackupSummary{Count: int(r.Backups), LastNS: r.LastBackupNs, HeldBytes: r.BackupHeldBytes}
	s.FileBackup = newFileBackup(r)
	s.Gateways, s.Replication = []Gateway{}, v.replication
	s.Margin, s.Rebuilds = v.margin(), v.pendingRebuilds()
	s.Vanished, s.Unknown = v.vanished(), v.unknown(s.Devices)
	s.Notes = append(s.Notes, conflictNotes(v.replication)...)
	s.Scans = []Scan{}
	for _, scan := range r.Scans {
		s.Scans = append(s.Scans, Scan{cfs.ScanKind(scan.Kind).String(), 100 * float64(scan.Done) / float64(max(scan.Total, 1))})
	}
	for _, g := range r.Gateways {
		s.Gateways = append(s.Gateways, Gateway{
			Protocol: g.Protocol, Addr: g.Addr, MetricsAddr: g.MetricsAddr, Name: string(g.Name), Session: cfs.SessionID(g.Session),
		})
	}
	return s, nil
}

func newNotes(devices []Device) []string {
	var nodes []string
	for _, d := range devices {
		if d.Report != nil && d.Report.SharesMetadataDisk && d.State != cfs.StateOut.String() {
			nodes = append(nodes, fmt.Sprint(d.Node))
		}
	}
	const note = "data and metadata share a disk on "
	switch nodes = slices.Compact(nodes); len(nodes) {
	case 0:
		return []string{}
	case 1:
		return []string{note + "node " + nodes[0]}
	}
	return []string{note + "nodes " + strings.Join(nodes, ", ")}
}

func conflictNotes(s *ReplicationStatus) []string {
	var n uint64
	for _, count := range cmp.Or(s, &ReplicationStatus{}).Conflicts {
		n += count
	}
	if n == 0 {
		return nil
	}
	return []string{fmt.Sprintf(`the sites have had %s: see "cfs admin replication conflicts"`, units.Count(n, "conflict"))}
}

func describeSecurity(m *cfs.Map) string {
	switch {
	case m.TLSOff:
		return "OFF: encryption and authentication are disabled"
	case m.CA == "":
		return "not set yet: the cluster is still forming"
	}
	return fmt.Sprintf("TLS, CA fingerprint %s, %s revoked", m.CA, units.Count(len(m.Revoked)+int(m.Access.Revoked), "key"))
}

func newSpace(statfs *wirepb.Statfs, devices []Device, groups []Group) Space {
	s := Space{Total: statfs.GetTotalBytes(), Free: statfs.GetFreeBytes(), Inodes: statfs.GetInodes()}
	s.Used = s.Total - min(s.Free, s.Total)
	for _, d := range devices {
		if d.State == cfs.StateOut.String() {
			continue
		}
		s.RawCapacity += d.Capacity
		s.RawUsed += d.Used
		if d.Report != nil {
			s.RawOccupied += d.Report.Occupied
		}
	}
	for _, g := range groups {
		s.RawLive += g.RawBytes
	}
	return s
}

// sortedBy returns a copy of s in the order of key.
func sortedBy[T any, K cmp.Ordered](s []T, key func(T) K) []T {
	return slices.SortedFunc(slices.Values(s), func(a, b T) int { return cmp.Compare(key(a), key(b)) })
}

func sortedDevices(m *cfs.Map) []cfs.Device {
	return sortedBy(m.Devices, func(d cfs.Device) cfs.DeviceID { return d.ID })
}

// newNodes describes the servers that were inspected.
func newNodes(s *conn.State, servers []conn.Inspection) []Node {
	nodes := []Node{}
	for _, v := range sortedBy(servers, func(v conn.Inspection) cfs.NodeID { return v.Node.ID }) {
		n, _ := s.Node(v.Node.ID) // The map may have been corrected since the inspection.
		node := Node{
			ID: n.ID, Addr: n.Addr, State: n.State.String(), Voter: n.Voter, Learner: n.Learner,
			Leader:  n.ID == cfs.NodeID(s.Reply.LeaderId),
			Version: v.Version, MinLevel: v.Levels.Min, MaxLevel: v.Levels.Max, FailureDomain: n.Domain,
			MaintenanceUntilNS: n.MaintenanceUntilNS, HostName: pki.MachineName(string(v.Reply.GetHostName())),
		}
		if v.Err != nil {
			node.Error = printable.Error(v.Err)
		}
		nodes = append(nodes, node)
	}
	return nodes
}

func newDevices(s *conn.State, servers []conn.Inspection) []Device {
	reports := deviceReports(servers)
	devices := []Device{}
	for _, d := range sortedDevices(s.Map) {
		device := Device{
			ID: d.ID.String(), Node: d.ID.Node(), Slot: d.ID.Slot(), UUID: d.UUID.String(), State: d.State.String(),
			Draining: d.Draining, Full: d.Full, Capacity: d.Capacity, Used: d.Used, FeedPos: d.FeedPos,
			Report: reports[d.ID],
		}
		switch r := device.Report; {
		case d.Used > 0: // Only a leader that has had a heartbeat from the node sets it.
		case r != nil && !r.Unopened:
			device.Used = min(r.Used, d.Capacity)
		default:
			device.UsedUnknown = !d.Removed() || s.HoldsData(d.ID)
		}
		if j := s.Job(d.ID); j != nil && !jobEnded(j) {
			device.Job = j.Kind.String() + " " + j.State.String()
		}
		devices = append(devices, device)
	}
	return devices
}

// deviceReports returns the servers' reports by device. For a device that its server could not
// open, the report has only the last path.
func deviceReports(servers []conn.Inspection) map[cfs.DeviceID]*DeviceReport {
	reports := map[cfs.DeviceID]*DeviceReport{}
	for _, server := range servers {
		if server.Err != nil {
			continue
		}
		for _, d := range server.Reply.GetFailedDevices() {
			reports[cfs.DeviceID(d.Id)] = &DeviceReport{Path: d.Path, Failed: true, Unopened: true}
		}
		for _, d := range server.Reply.GetDevices() {
			reports[cfs.DeviceID(d.Id)] = &DeviceReport{
				Path: d.Path, Failed: d.Failed, Live: d.LiveBytes, Occupied: d.OccupiedBytes, Records: d.Records,
				Scrubbing: d.Scrubbing, Scrubbed: d.ScrubbedBytes, LastScrubNS: d.LastScrubNs,
				Damaged: d.Damaged, Missing: d.Missing, Repaired: d.Repaired, Unrepaired: d.Unrepaired,
				Reclaimed: d.Reclaimed, LastReconcileNS: d.LastReconcileNs, ReclaimStopped: d.ReclaimStoppedBytes,
				SharesMetadataDisk: d.SharesMetadataDisk, Used: d.UsedBytes,
			}
		}
	}
	return reports
}

func newGroups(s *conn.State) []Group {
	groups := []Group{}
	for _, g := range sortedBy(s.Map.Groups, func(g cfs.PG) cfs.PGID { return g.ID }) {
		use := s.Usage[g.ID]
		group := Group{
			ID: g.ID, Geometry: g.Geometry.String(), Epoch: g.Epoch, Writable: g.Writable,
			Stripes: use.Stripes, RawBytes: use.RawBytes, Slots: []Slot{},
		}
		for _, l := range g.Slots {
			slot := Slot{Device: l.Device.String(), Filling: l.Filling}
			if l.Filling && l.Source != 0 {
				slot.Source = l.Source.String()
			}
			group.Slots = append(group.Slots, slot)
		}
		groups = append(groups, group)
	}
	return groups
}
