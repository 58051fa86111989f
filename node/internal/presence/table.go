package presence

import (
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/top"
	"github.com/claudefs/claudefs/wire"
	"github.com/claudefs/claudefs/wire/wirepb"
)

const (
	// maxReports covers wire.MaxActivityWindow at the rate at which clients report.
	maxReports = 32
	// pageRows bounds the clients, users and jobs in one reply, apart from those of its last client.
	pageRows = 2048
	// silentAfter is when a session leaves the table, and its part has vanished.
	silentAfter = 10 * time.Second
)

// PartID identifies a part.
type PartID struct{ Kind, Name string }

// Sighting is the latest contact with a part.
type Sighting struct {
	At      time.Time
	Stopped bool // it closed its session
}

// Table lists the sessions that send heartbeats. The cluster's limit on sessions bounds it.
type Table struct {
	// Jobs has the totals of the jobs in all reports.
	Jobs JobTotals

	mu       sync.Mutex
	sessions map[uint64]*session
	seen     map[PartID]Sighting // since the last call of Sightings
}

type session struct {
	peer    *wire.Peer
	part    PartID
	seen    time.Time
	reports []report // oldest first
	// overtaking is wirepb.Heartbeat.Overtaking.
	overtaking bool
	recovered  bool // its wirepb.MountRecovery has been returned
}

type report struct {
	*wirepb.Activity
	at time.Time
}

// Heartbeat records an accepted heartbeat. It ignores the servers' own sessions. It reports whether
// the client has begun to remove files ahead of its closed data.
func (t *Table) Heartbeat(m *wirepb.Heartbeat, from *wire.Peer, now time.Time) (overtakes bool) {
	if from == nil || strings.HasPrefix(from.Name, cfs.RestriperName) || strings.HasPrefix(from.Name, cfs.ReplicatorName) {
		return false
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.sessions == nil {
		t.sessions = map[uint64]*session{}
	}
	s := t.sessions[m.Session]
	if s == nil {
		s = &session{part: PartID{wire.PartClient, from.Name}}
		t.sessions[m.Session] = s
	}
	if g := m.Gateway; g != nil && s.part.Kind == wire.PartClient {
		t.see(s.part, Sighting{now, true})
		s.part = PartID{g.Protocol + " gateway", g.Addr}
	}
	s.peer, s.seen = from, now
	if a := m.Activity; a.GetSpanMs() > 0 && isWithinLimits(a) {
		t.Jobs.add(a.Jobs, now)
		s.reports = append(slices.Delete(s.reports, 0, max(len(s.reports)+1-maxReports, 0)), report{a, now})
	}
	if t.see(s.part, Sighting{now, m.Last}); m.Last {
		delete(t.sessions, m.Session)
	}
	overtakes, s.overtaking = m.Overtaking && !s.overtaking, m.Overtaking
	return overtakes
}

func isWithinLimits(a *wirepb.Activity) bool {
	return len(a.Users) <= top.MaxUsers+1 && len(a.Jobs) <= top.MaxReportedJobs+1 &&
		!slices.ContainsFunc(a.Jobs, func(j *wirepb.JobActivity) bool { return len(j.Name) > top.MaxJobName })
}

// Recovery returns the report of a recovered mount in a heartbeat that the table has recorded. It
// returns nil if there is none, or if it has returned this session's before.
func (t *Table) Recovery(m *wirepb.Heartbeat) *wirepb.MountRecovery {
	if m.MountRecovery == nil {
		return nil
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	s := t.sessions[m.Session]
	if s == nil || s.recovered {
		return nil
	}
	s.recovered = true
	return m.MountRecovery
}

// Polled records a request of a management server, which has no session.
func (t *Table) Polled(host string, now time.Time) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.see(PartID{wire.PartManagement, host}, Sighting{At: now})
}

func (t *Table) see(id PartID, s Sighting) {
	if t.seen == nil {
		t.seen = map[PartID]Sighting{}
	}
	t.seen[id] = s
}

// Sightings returns the parts that were seen since the last call, and drops silent sessions.
func (t *Table) Sightings(now time.Time) map[PartID]Sighting {
	t.mu.Lock()
	defer t.mu.Unlock()
	maps.DeleteFunc(t.sessions, func(_ uint64, s *session) bool { return now.Sub(s.seen) > silentAfter })
	seen := t.seen
	t.seen = nil
	return seen
}

// Page lists the sessions above an ID, each with its activity in the window that ends now.
func (t *Table) Page(after uint64, window time.Duration, now time.Time) *wirepb.MonitorReply {
	t.mu.Lock()
	defer t.mu.Unlock()
	r, rows := &wirepb.MonitorReply{}, 0
	for _, id := range slices.Sorted(maps.Keys(t.sessions)) {
		if id <= after {
			continue
		}
		s := t.sessions[id]
		c := &wirepb.ClientInfo{
			Session: id, Name: s.peer.Name, Kind: s.part.Kind, Addr: s.peer.Addr, Version: s.peer.Version,
			SilentMs: uint64(max(now.Sub(s.seen), 0).Milliseconds()), Activity: s.activity(now.Add(-window)),
		}
		r.Clients = append(r.Clients, c)
		rows += 1 + len(c.Activity.GetUsers()) + len(c.Activity.GetJobs())
		if rows >= pageRows {
			r.Next = id
			break
		}
	}
	return r
}

// activity returns the sum of the reports after a time, or nil if there are none.
func (s *session) activity(after time.Time) *wirepb.Activity {
	sum, users, jobs := &wirepb.Activity{}, map[uint32]*wirepb.UserActivity{}, map[string]*wirepb.JobActivity{}
	for _, r := range s.reports {
		if !r.at.After(after) {
			continue
		}
		sum.SpanMs += r.SpanMs
		for _, u := range r.Users {
			total := users[u.Uid]
			if total == nil {
				total = &wirepb.UserActivity{Uid: u.Uid}
				users[u.Uid], sum.Users = total, append(sum.Users, total)
			}
			total.Ops += u.Ops
			total.ReadBytes += u.ReadBytes
			total.WrittenBytes += u.WrittenBytes
		}
		for _, j := range r.Jobs {
			total := jobs[string(j.Name)]
			if total == nil {
				total = &wirepb.JobActivity{Name: j.Name}
				jobs[string(j.Name)], sum.Jobs = total, append(sum.Jobs, total)
			}
			total.Uid = top.JobUser(total.Uid, j.Uid)
			total.Ops += j.Ops
			total.ReadBytes += j.ReadBytes
			total.WrittenBytes += j.WrittenBytes
			total.WaitNs += j.WaitNs
		}
	}
	if sum.SpanMs == 0 {
		return nil
	}
	return sum
}
