package replication

import (
	"cmp"
	"fmt"
	"strings"
	"time"

	"github.com/claudefs/claudefs/internal/printable"
	"github.com/claudefs/claudefs/internal/repl"
	"github.com/claudefs/claudefs/internal/units"
	"github.com/claudefs/claudefs/raftmeta/fsm"
	"github.com/claudefs/claudefs/replication/internal/link"
	"github.com/claudefs/claudefs/wire/wirepb"
)

// The states of a site. docs/operate/replication.md describes them.
const (
	stateUnpaired     = "unpaired"
	statePairing      = "pairing"
	stateRefused      = "refused"
	stateDisconnected = "disconnected"
	statePaused       = "paused"
	stateHeld         = "held"
	stateClockAlarm   = "clock-alarm"
	stateSyncing      = "syncing"
	stateStreaming    = "streaming"
)

// The states of one direction.
const (
	flowUnknown     = "unknown"
	flowSyncPending = "sync-pending"
	flowSyncing     = "syncing"
	flowBehind      = "behind"
	flowCurrent     = "current"
)

const (
	// maxETA bounds an estimate.
	maxETA = 365 * 24 * time.Hour
	// maxListedInodes bounds the inodes that a status names as set aside.
	maxListedInodes = 8
)

// howToPair is the next step of an unpaired site.
const howToPair = `to replicate, start a conduit and pair two sites: see "cfs admin replication pair --help"`

// situation holds the facts from which a status is computed.
type situation struct {
	*settings
	link link.Status
	own  *report
	peer *report // nil unless connected
}

// status describes replication, from the peer's last report.
func (l *leader) status() (*wirepb.ReplicationStatus, error) {
	x := situation{settings: l.stored.Load(), link: l.linkStatus()}
	x.peer = l.connectedPeer(x.link)
	var err error
	if x.own, err = l.ownReport(x.settings); err != nil {
		return nil, err
	}
	s := x.status(&l.sent, &l.received)
	s.Target = l.target(x.settings)
	l.describePolicies(s)
	if s.Incoming.GetSetAside() > 0 {
		err = l.view(func(r fsm.Replica) {
			for _, ino := range r.SetAside(0, maxListedInodes) {
				s.Incoming.SetAsideInodes = append(s.Incoming.SetAsideInodes, uint64(ino))
			}
		})
	}
	return s, err
}

func (x situation) status(sent, received *meter) *wirepb.ReplicationStatus {
	out := &x.own.status.Outbox
	s := &wirepb.ReplicationStatus{
		Site: x.trust.Site(), Peer: x.trust.Peer(), ReadOnly: x.own.readOnly, Paused: x.Paused, IdMapHash: x.idHash,
		BytesPerSecond: x.BytesPerSecond, JournalBytes: out.MaxBytes, RetainedBytes: out.MaxDataBytes,
		ConflictCopies: cmp.Or(x.ConflictCopies, repl.DefaultConflictCopies), Conflicts: map[string]uint64{},
		Snapshot: x.own.fallback, Restored: x.own.condition.Has(repl.Rewound), Incomplete: x.own.condition.Has(repl.Incomplete),
	}
	for kind, count := range x.own.status.Conflicts {
		s.Conflicts[repl.ConflictKind(kind).String()] = count
	}
	if expires := x.trust.InviteExpires(); !expires.IsZero() {
		s.TokenExpiresNs = expires.UnixNano()
	}
	if x.peer != nil {
		s.PeerPaused, s.PeerReadOnly = x.peer.paused && !x.peer.promoted, x.peer.readOnly
	}
	if x.link.Err != nil {
		s.LastError = printable.Error(x.link.Err)
	}
	if x.Pairing == 0 {
		x.describePairing(s)
		return s
	}
	s.Outgoing, s.Incoming = newFlow(x.own, x.peer, sent), newFlow(x.peer, x.own, received)
	if x.describeInterruption(s) {
		s.Outgoing.EtaNs, s.Incoming.EtaNs = 0, 0
	} else {
		x.describeStreams(s)
	}
	x.describeCondition(s)
	return s
}

// describeCondition adds what a site lacks until it has caught up.
func (x situation) describeCondition(s *wirepb.ReplicationStatus) {
	alarm := func(text, step string) {
		s.Alarm, s.NextStep = strings.TrimSuffix(text+"; "+s.Alarm, "; "), strings.TrimSuffix(step+"; "+s.NextStep, "; ")
	}
	const incomplete = " had no room to keep its last complete tree, and may lack files until it has caught up"
	if x.peer != nil && x.peer.condition.Has(repl.Incomplete) {
		alarm(s.Peer+incomplete, "free space or add devices at "+s.Peer)
	}
	if s.Incomplete {
		alarm(s.Site+incomplete, "free space or add devices at "+s.Site)
	}
	if s.Restored && !x.ReadOnly {
		alarm(s.Site+" was taken back in time, and takes no writes until it has synced from "+s.Peer,
			"wait for the sync; only if "+s.Peer+` is lost, run "cfs admin replication promote --force", `+
				"because writes to outdated files then displace its newer versions")
	}
}

// describePairing sets the state of a site that has no peer yet.
func (x situation) describePairing(s *wirepb.ReplicationStatus) {
	expires := x.trust.InviteExpires()
	switch s.State = statePairing; {
	case x.link.Refused:
		s.State, s.NextStep = stateRefused, `remove the cause, then repeat "cfs admin replication pair"`
	case x.trust.Joining():
		s.NextStep = "check that the conduit and " + s.Peer + " are running"
	case expires.IsZero() && x.ReadOnly:
		s.State, s.NextStep = stateUnpaired, `run "cfs admin replication promote" to accept writes`
	case expires.IsZero():
		s.State, s.NextStep = stateUnpaired, howToPair
	case time.Now().After(expires):
		s.NextStep = `the pairing token has expired: run "cfs admin replication pair" again`
	case x.link.State == link.Connecting && x.link.Err != nil:
		s.NextStep = `check that the conduit is running; then, on the other site, run "cfs admin replication pair --token TOKEN"`
	default:
		s.NextStep = `on the other site, run "cfs admin replication pair --token TOKEN"`
	}
}

// describeInterruption sets the state of a paired site if changes cannot flow, and reports that.
func (x situation) describeInterruption(s *wirepb.ReplicationStatus) bool {
	const resume = `run "cfs admin replication resume" on `
	switch held := x.heldChanges(x.peer); {
	case held != "":
		s.State, s.Alarm, s.NextStep = stateHeld, held, howToResolve
	case x.Paused:
		s.State, s.NextStep = statePaused, resume+s.Site
	case x.link.Refused:
		s.State, s.Alarm = stateRefused, s.LastError
		s.NextStep = "remove the cause; the sites then reconnect by themselves"
	case x.peer == nil:
		s.State = stateDisconnected
		s.NextStep = "check the conduit and " + s.Peer + `; if that site is lost, rebuild it and run "cfs admin replication pair --replace"`
		if down := time.Since(x.link.Since); !x.link.Since.IsZero() && down >= alarmAfter {
			s.Alarm = fmt.Sprintf("not connected to %s for %v", s.Peer, units.FormatDuration(down.Round(time.Second)))
		}
	case x.own.clockLead != 0:
		s.State, s.Alarm, s.NextStep = stateClockAlarm, clockAlarm(s.Peer, x.own.clockLead), fixClock(s.Site)
	case x.peer.clockLead != 0:
		s.State, s.Alarm, s.NextStep = stateClockAlarm, clockAlarm(s.Site, x.peer.clockLead), fixClock(s.Peer)
	case x.Promoted || x.peer.promoted:
		s.State, s.NextStep = statePaused, "wait while the promoted site checks the other for unsent changes"
	case x.peer.paused:
		s.State, s.NextStep = statePaused, resume+s.Peer
	default:
		return false
	}
	return true
}

func clockAlarm(site string, leadNS int64) string {
	return fmt.Sprintf("the clock of %s is %v ahead, so its changes are not applied", site, units.FormatDuration(time.Duration(leadNS).Round(time.Second)))
}

func fixClock(refusing string) string {
	return `correct the clocks; if the alarm stays, run "cfs admin replication resume --accept-clock" on ` + refusing
}

// describeStreams sets the state of a site whose changes can flow.
func (x situation) describeStreams(s *wirepb.ReplicationStatus) {
	s.State = stateStreaming
	if x.ReadOnly && x.peer.readOnly && !x.peer.condition.Has(repl.Rewound) {
		s.NextStep = `both sites are read-only: run "cfs admin replication promote" on the one that is to take writes`
	}
	for _, f := range []*wirepb.ReplicationFlow{s.Outgoing, s.Incoming} {
		if f.State == flowSyncing || f.State == flowSyncPending {
			s.State = stateSyncing
		}
	}
	for _, site := range []struct {
		name string
		*report
	}{{s.Peer, x.peer}, {s.Site, x.own}} {
		if site.failure != "" {
			s.LastError = site.name + ": " + site.failure
		}
		if site.stuck {
			s.Alarm, s.NextStep = "replication keeps failing at "+s.LastError, "remove the cause; "+site.name+" retries by itself"
		} else if n := site.status.SetAside; n > 0 {
			s.Alarm = fmt.Sprintf("%s has set aside %s that it cannot apply", site.name, units.Count(n, "inode"))
			s.NextStep = `run "cfs admin replication conflicts" on ` + site.name + " for the cause"
		}
	}
}

// newFlow describes one direction. The report of the peer is nil if it is not connected.
func newFlow(from, to *report, m *meter) *wirepb.ReplicationFlow {
	f := &wirepb.ReplicationFlow{State: flowUnknown, TransferredBytes: m.total.Load(), BytesPerSecond: m.bytesPerSecond()}
	inFirstSync := to != nil && to.status.Inbox.Syncs == 0
	if to == nil { // The peer's acknowledgements stand in for its report.
		out := &from.status.Outbox
		to = &report{status: repl.Status{Inbox: repl.Inbox{Stream: out.Stream, Position: out.First}}}
	}
	in := &to.status.Inbox
	f.Position, f.Syncs, f.SetAside = in.Position, in.Syncs, to.status.SetAside
	var eta float64
	if sync := in.Sync; sync != nil {
		f.State, f.SyncDone, f.SyncTotal = flowSyncing, sync.Done, max(sync.Total, sync.Done, 1)
		if f.LagNs = max(to.nowNS-sync.StartedNS, 0); sync.Done > 0 {
			eta = float64(f.LagNs) * float64(f.SyncTotal-f.SyncDone) / float64(f.SyncDone)
		}
	}
	if from == nil {
		return f
	}
	out := &from.status.Outbox
	switch {
	case covers(to, from):
		f.State = flowCurrent
		return f
	case in.Sync != nil:
	case out.Stopped || in.Stream != out.Stream:
		f.State = flowSyncPending
	case inFirstSync: // Its scan has ended, but the stream has yet to catch up.
		f.State, f.SyncDone, f.SyncTotal = flowSyncing, max(from.status.Inodes, 1), max(from.status.Inodes, 1)
	default:
		f.State = flowBehind
	}
	f.LagBytes, f.LagEntries = out.Bytes+out.DataBytes, out.Next-min(out.First, out.Next)
	if out.OldestNS != 0 {
		f.LagNs = max(f.LagNs, from.nowNS-out.OldestNS)
	}
	if f.BytesPerSecond > 0 && (f.State == flowBehind || eta > 0) {
		eta += float64(f.LagBytes) / float64(f.BytesPerSecond) * float64(time.Second)
	}
	if eta <= float64(maxETA) {
		f.EtaNs = int64(eta)
	}
	return f
}
