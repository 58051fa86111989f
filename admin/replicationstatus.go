package admin

import (
	"cmp"
	"fmt"
	"maps"
	"strconv"
	"strings"
	"time"

	"github.com/claudefs/claudefs/internal/healthcheck"
	"github.com/claudefs/claudefs/internal/printable"
	"github.com/claudefs/claudefs/internal/units"
	"github.com/claudefs/claudefs/wire/wirepb"
)

// ReplicationState summarizes the replication of a site.
type ReplicationState string

// The replication states.
const (
	ReplicationUnpaired     ReplicationState = "unpaired"
	ReplicationPairing      ReplicationState = "pairing"
	ReplicationRefused      ReplicationState = "refused" // by the conduit or by either site
	ReplicationDisconnected ReplicationState = "disconnected"
	ReplicationPaused       ReplicationState = "paused" // at either site
	ReplicationHeld         ReplicationState = "held"   // see Client.ResolveHeld
	ReplicationClockAlarm   ReplicationState = "clock-alarm"
	ReplicationSyncing      ReplicationState = "syncing" // a site scans the other's inodes
	ReplicationStreaming    ReplicationState = "streaming"
)

// ReplicationStatus describes the replication between this site and the other, its peer.
type ReplicationStatus struct {
	State        ReplicationState `json:"state"`
	Site         string           `json:"site"`
	Peer         string           `json:"peer"`
	Conduit      string           `json:"conduit"`
	ReadOnly     bool             `json:"read_only"`
	PeerReadOnly bool             `json:"peer_read_only"` // false unless the peer is connected
	Paused       bool             `json:"paused"`
	PeerPaused   bool             `json:"peer_paused"` // false unless the peer is connected
	// Alarm, LastError and NextStep are single lines for people, or empty. An alarm needs an
	// administrator.
	Alarm        string    `json:"alarm"`
	LastError    string    `json:"last_error"`
	NextStep     string    `json:"next_step"`
	TokenExpires time.Time `json:"token_expires,omitzero"` // of an unused pairing token
	IDMap        string    `json:"id_map"`                 // its hash, or empty if there is none

	Outgoing  ReplicationFlow   `json:"outgoing"`
	Incoming  ReplicationFlow   `json:"incoming"`
	Conflicts map[string]uint64 `json:"conflicts"` // of both sites, by kind
	Limits    ReplicationLimits `json:"limits"`

	// Snapshot is the snapshot of the root that has this site's last complete tree, during a sync.
	// Incomplete is set instead if the site had no room for it.
	Snapshot   string `json:"snapshot,omitempty"`
	Incomplete bool   `json:"incomplete"`
	// Restored is set while a site that was taken back in time is read-only.
	Restored bool `json:"restored"`
	// UnsentSnapshot is the snapshot of the root in which Client.ResolveHeld has set changes aside.
	UnsentSnapshot string `json:"unsent_snapshot,omitempty"`

	// Policies is empty if the site is not paired, or if its leader is too old to report the mode.
	Policies PolicyMode `json:"policies"`
	// PolicyDifferences describes up to 20 of the policies that differ between the sites, one line
	// each. If the policies are shared, these are changes that have not arrived yet.
	PolicyDifferences     []string `json:"policy_differences"`
	PolicyDifferenceCount uint64   `json:"policy_difference_count"`
	// PolicyNote says why the policies cannot be compared or merged now, or is empty.
	PolicyNote string `json:"policy_note"`
}

// ReplicationFlow describes one direction. It is zero unless the site is paired.
type ReplicationFlow struct {
	// State is "current", "behind", "sync-pending", "syncing" or "unknown".
	State string `json:"state"`
	// LagNS is the age of the oldest change that the receiver has not applied. LagBytes and LagEntries
	// measure the journal; they do not include what a sync has yet to copy.
	LagNS      int64  `json:"lag_ns"`
	LagBytes   uint64 `json:"lag_bytes"`
	LagEntries uint64 `json:"lag_entries"`
	ETANS      int64  `json:"eta_ns"`   // the estimated time until it is current, or 0 if unknown
	Position   uint64 `json:"position"` // of the receiver in the sender's journal

	Sync  *SyncProgress `json:"sync,omitempty"`
	Syncs uint64        `json:"syncs"` // that have ended
	// SetAside counts the inodes that the receiver cannot apply now. SetAsideInodes has the first few
	// numbers, if this site is the receiver.
	SetAside       uint64   `json:"set_aside"`
	SetAsideInodes []string `json:"set_aside_inodes,omitempty"`

	TransferredBytes uint64 `json:"transferred_bytes"` // by the leader, since it was started
	BytesPerSecond   uint64 `json:"bytes_per_second"`  // in the last few seconds
}

// SyncProgress counts the inodes that a sync has examined. Total is an estimate.
type SyncProgress struct {
	Done  uint64 `json:"done"`
	Total uint64 `json:"total"`
}

// ReplicationLimits are the limits in effect at a site.
type ReplicationLimits struct {
	Bandwidth uint64 `json:"bandwidth"` // bytes per second that the site sends; 0 for no limit
	// JournalSize bounds the changes that are kept for the peer, and RetainedData their file data, in
	// bytes. Beyond either, the peer needs a sync.
	JournalSize    uint64 `json:"journal_size"`
	RetainedData   uint64 `json:"retained_data"`
	ConflictCopies uint32 `json:"conflict_copies"` // for each name
}

func newReplicationStatus(m *wirepb.ReplicationStatus) *ReplicationStatus {
	m = cmp.Or(m, &wirepb.ReplicationStatus{})
	s := &ReplicationStatus{
		State: ReplicationState(m.State), Site: m.Site, Peer: m.Peer, Conduit: m.Target,
		ReadOnly: m.ReadOnly, PeerReadOnly: m.PeerReadOnly, Paused: m.Paused, PeerPaused: m.PeerPaused,
		Alarm: printable.Escape(m.Alarm), LastError: printable.Escape(m.LastError), NextStep: printable.Escape(m.NextStep), IDMap: m.IdMapHash,
		Outgoing: newReplicationFlow(m.Outgoing), Incoming: newReplicationFlow(m.Incoming), Conflicts: map[string]uint64{},
		Snapshot: m.Snapshot, Incomplete: m.Incomplete, Restored: m.Restored, UnsentSnapshot: m.UnsentSnapshot,
		Limits: ReplicationLimits{Bandwidth: m.BytesPerSecond, JournalSize: m.JournalBytes, RetainedData: m.RetainedBytes, ConflictCopies: m.ConflictCopies},

		Policies: PolicyMode(m.Policies), PolicyNote: printable.Escape(m.PolicyNote),
		PolicyDifferences: []string{}, PolicyDifferenceCount: m.PolicyDifferenceCount,
	}
	for _, line := range m.PolicyDifferences {
		s.PolicyDifferences = append(s.PolicyDifferences, printable.Escape(line))
	}
	maps.Copy(s.Conflicts, m.Conflicts)
	if m.TokenExpiresNs != 0 {
		s.TokenExpires = time.Unix(0, m.TokenExpiresNs).UTC()
	}
	return s
}

func newReplicationFlow(m *wirepb.ReplicationFlow) ReplicationFlow {
	if m == nil {
		return ReplicationFlow{}
	}
	f := ReplicationFlow{
		State: m.State, LagNS: m.LagNs, LagBytes: m.LagBytes, LagEntries: m.LagEntries, ETANS: m.EtaNs, Position: m.Position,
		Syncs: m.Syncs, SetAside: m.SetAside, TransferredBytes: m.TransferredBytes, BytesPerSecond: m.BytesPerSecond,
	}
	if m.SyncTotal > 0 {
		f.Sync = &SyncProgress{Done: m.SyncDone, Total: m.SyncTotal}
	}
	for _, ino := range m.SetAsideInodes {
		f.SetAsideInodes = append(f.SetAsideInodes, strconv.FormatUint(ino, 10))
	}
	return f
}

// String summarizes the direction in one line.
func (f ReplicationFlow) String() string {
	parts := []string{f.State}
	if f.Sync != nil {
		parts = append(parts, fmt.Sprintf("%d of %s (%s)", f.Sync.Done, units.Count(f.Sync.Total, "inode"), units.Percent(f.Sync.Done, f.Sync.Total)))
	}
	if f.LagNS > 0 || f.LagBytes > 0 {
		parts = append(parts, fmt.Sprintf("lag %v and %s", units.FormatDuration(roundLag(f.LagNS)), units.Format(f.LagBytes)))
	}
	if f.ETANS > 0 {
		parts = append(parts, fmt.Sprintf("%s/s, %v left", units.Format(f.BytesPerSecond), units.FormatDuration(roundLag(f.ETANS))))
	}
	if f.SetAside > 0 {
		parts = append(parts, units.Count(f.SetAside, "inode")+" set aside")
	}
	return strings.Join(parts, ", ")
}

func roundLag(ns int64) time.Duration {
	if d := time.Duration(ns); d < 10*time.Second {
		return d.Round(time.Millisecond)
	}
	return time.Duration(ns).Round(time.Second)
}

// String summarizes the status in one line.
func (s *ReplicationStatus) String() string {
	text := string(s.State)
	if s.ReadOnly {
		text += ", read-only"
	}
	if s.Outgoing.State != "" {
		text += fmt.Sprintf("; to %s: %v; from %[1]s: %[3]v", s.Peer, s.Outgoing, s.Incoming)
	}
	return text
}

// explain returns the summary, followed by what is wrong and what to do.
func (s *ReplicationStatus) explain() string {
	text := s.String()
	for _, more := range []string{cmp.Or(s.Alarm, s.LastError, s.sharedPolicyNote()), s.NextStep} {
		if more != "" {
			text += "; " + more
		}
	}
	return text
}

func (s *ReplicationStatus) progress() Progress { return Progress{Text: s.String()} }

// checkReplication reports an alarm, an interruption, and servers that disagree about their site.
func (h *Health) checkReplication(v *survey) {
	switch s := v.replication; {
	case v.replicationErr != nil:
		h.report(healthcheck.StatusIncomplete, "cannot get the replication status: %s", printable.Error(v.replicationErr))
	case s == nil || s.State == ReplicationUnpaired:
		return
	case s.Alarm != "":
		h.report(healthcheck.ReplicationAlarm, "replication: %s", s.Alarm).NextStep = stepReplication(s)
	case s.State == ReplicationPaused:
		h.report(healthcheck.ReplicationPaused, "replication with %s is paused", s.Peer).NextStep = stepReplication(s)
	case s.State == ReplicationDisconnected:
		h.report(healthcheck.ReplicationDisconnected, "replication with %s is disconnected", s.Peer).NextStep = stepReplication(s)
	}
	_, siteErr := agreedFlag(v.servers, "--site-id", (*wirepb.InspectReply).GetSite)
	_, targetErr := agreedFlag(v.servers, "--replication-target", (*wirepb.InspectReply).GetReplicationTarget)
	for _, err := range []error{siteErr, targetErr} {
		if err != nil {
			h.report(healthcheck.SiteFlagsDiffer, "%v", err)
		}
	}
}
