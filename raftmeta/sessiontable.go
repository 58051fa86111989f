package raftmeta

import (
	"cmp"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/invariants"
	"github.com/claudefs/claudefs/internal/use"
	"github.com/claudefs/claudefs/wire/wirepb"
)

const (
	// faultMemory is how long a session's fault counts after it was last seen.
	faultMemory = 3 * time.Second
	// maxSessionFaults bounds the sessions that a status names.
	maxSessionFaults = 16
)

// sessionTable is the leader's view of which clients are alive. The zero value is empty.
type sessionTable struct {
	mu        sync.Mutex
	listening time.Time // the end of the leader's last stall; earlier silence does not count
	open      map[cfs.SessionID]*liveness
}

// liveness is the soft state of a session.
type liveness struct {
	name      string
	lastSeen  time.Time
	late      bool // it had timed out in the previous round
	suspended bool // the replicated state says so, or may be about to
	fenced    bool // it is being ended, so its heartbeats are refused
	// unreserved is set if others have needed the reserved space of a suspended session.
	unreserved bool
	// replays is set if its client can replay after an absence, and absence is the current one or 0.
	replays bool
	absence uint64
	// settledBelow is a sequence number below which no command can have an effect any more.
	settledBelow uint64
	service      serviceRole

	unreachable []cfs.NodeID         // from its last heartbeat
	failedPaths []*wirepb.FailedPath // likewise
	overdue     cfs.Ino              // the inode of a recall that it was holding up at overdueAt
	overdueAt   time.Time
	stoppedJobs uint32 // from its last heartbeat
}

func (t *sessionTable) add(id cfs.SessionID, name string, suspended bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.open == nil {
		t.open = map[cfs.SessionID]*liveness{}
	}
	t.open[id] = &liveness{name: name[:min(len(name), cfs.MaxName)], lastSeen: time.Now(), suspended: suspended}
}

func (t *sessionTable) remove(id cfs.SessionID) {
	t.mu.Lock()
	defer t.mu.Unlock()
	delete(t.open, id)
}

// update calls fn under the lock and returns its result, or false if the session is not open.
func (t *sessionTable) update(id cfs.SessionID, fn func(*liveness) bool) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	s := t.open[id]
	if s == nil {
		return false
	}
	if invariants.Enabled {
		defer s.checkTransition(id, *s)
	}
	return fn(s)
}

// filter is update for all sessions. It returns those for which fn is true, in order.
func (t *sessionTable) filter(fn func(cfs.SessionID, *liveness) bool) (ids []cfs.SessionID) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for id, s := range t.open {
		var old liveness
		if invariants.Enabled {
			old = *s
		}
		if fn(id, s) {
			ids = append(ids, id)
		}
		if invariants.Enabled {
			s.checkTransition(id, old)
		}
	}
	slices.Sort(ids)
	return ids
}

func (t *sessionTable) isOpen(id cfs.SessionID) bool {
	return t.update(id, func(*liveness) bool { return true })
}

// keepsReservation reports whether the space that a session has reserved still counts.
func (t *sessionTable) keepsReservation(id cfs.SessionID) bool {
	return t.update(id, func(s *liveness) bool { return !s.suspended || !s.unreserved })
}

func (t *sessionTable) isSuspended(id cfs.SessionID) bool {
	return t.update(id, func(s *liveness) bool { return s.suspended })
}

func (t *sessionTable) isService(id cfs.SessionID) bool {
	return t.update(id, func(s *liveness) bool { return isService(s.name) })
}

// isBackground reports whether no application waits for a session's commands.
func (t *sessionTable) isBackground(id cfs.SessionID) bool {
	return t.update(id, func(s *liveness) bool {
		return strings.HasPrefix(s.name, cfs.RestriperName) || s.name == use.PurgerName
	})
}

// restartTimers discounts the silence so far.
func (t *sessionTable) restartTimers() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.listening = time.Now()
}

func (t *sessionTable) silenceLocked(s *liveness) time.Duration {
	return min(time.Since(s.lastSeen), time.Since(t.listening))
}

// silence returns how long a session has been silent while this leader was listening.
func (t *sessionTable) silence(id cfs.SessionID) (d time.Duration) {
	t.update(id, func(s *liveness) bool {
		d = t.silenceLocked(s)
		return true
	})
	return d
}

// touch restarts a session's timer. It returns false if the session is fenced, retired or not open.
func (t *sessionTable) touch(id cfs.SessionID) (ok, suspended bool) {
	ok = t.update(id, func(s *liveness) bool {
		refused := s.fenced || s.service.isRetired()
		if suspended = s.suspended; !refused {
			s.lastSeen, s.late = time.Now(), false
		}
		return !refused
	})
	return ok, suspended
}

// fence refuses a session's heartbeats from now on. It returns false if the session is not open.
func (t *sessionTable) fence(id cfs.SessionID) bool {
	return t.update(id, func(s *liveness) bool {
		s.fenced = true
		return true
	})
}

// maxFailedPaths bounds the failed paths that are kept for a session.
const maxFailedPaths = 4

// noteUnreachable records the nodes that a client cannot reach, as far as the map has them up, and
// the first few of its failed paths.
func (t *sessionTable) noteUnreachable(id cfs.SessionID, reported []uint32, paths []*wirepb.FailedPath, m *cfs.Map) {
	paths = slices.Clone(paths[:min(len(paths), maxFailedPaths)])
	paths = slices.DeleteFunc(paths, func(p *wirepb.FailedPath) bool { return !isAddr(p.Addr) })
	var nodes []cfs.NodeID
	for i := 0; len(reported) > 0 && i < len(m.Nodes); i++ {
		if n := &m.Nodes[i]; n.State == cfs.StateUp && slices.Contains(reported[:min(len(reported), len(m.Nodes))], uint32(n.ID)) {
			nodes = append(nodes, n.ID)
		}
	}
	t.update(id, func(s *liveness) bool {
		s.unreachable, s.failedPaths = nodes, paths
		return true
	})
}

// noteStoppedJobs records how many jobs a client has stopped after a loss.
func (t *sessionTable) noteStoppedJobs(id cfs.SessionID, jobs uint32) {
	t.update(id, func(s *liveness) bool {
		s.stoppedJobs = jobs
		return true
	})
}

// unreachableSets returns the distinct sets of nodes that live clients cannot reach, the smallest
// first.
func (t *sessionTable) unreachableSets() (sets [][]cfs.NodeID) {
	t.filter(func(_ cfs.SessionID, s *liveness) bool {
		if len(s.unreachable) > 0 && !s.suspended {
			sets = append(sets, s.unreachable)
		}
		return false
	})
	slices.SortFunc(sets, func(a, b []cfs.NodeID) int { return cmp.Or(len(a)-len(b), slices.Compare(a, b)) })
	return slices.CompactFunc(sets, slices.Equal)
}

// faults describes the clients that hold up others, have stopped jobs, cannot reach a server or
// have a failed path, in that order.
func (t *sessionTable) faults() (faults []*wirepb.SessionFault) {
	t.filter(func(id cfs.SessionID, s *liveness) bool {
		cutOff := len(s.unreachable)+len(s.failedPaths) > 0 && time.Since(s.lastSeen) < faultMemory
		if time.Since(s.overdueAt) > faultMemory {
			s.overdue = 0
		}
		if s.suspended { // Its daemon may have died, and a successor reports the same jobs.
			s.stoppedJobs = 0
		}
		if cutOff || s.overdue != 0 || s.stoppedJobs > 0 {
			f := &wirepb.SessionFault{Session: uint64(id), Name: []byte(s.name), OverdueIno: uint64(s.overdue), StoppedJobs: s.stoppedJobs, FailedPaths: s.failedPaths}
			for _, n := range s.unreachable {
				f.Unreachable = append(f.Unreachable, uint32(n))
			}
			faults = append(faults, f)
		}
		return false
	})
	slices.SortFunc(faults, func(a, b *wirepb.SessionFault) int {
		return cmp.Or(cmp.Compare(b.OverdueIno, a.OverdueIno), cmp.Compare(b.StoppedJobs, a.StoppedJobs),
			cmp.Compare(min(len(b.Unreachable), 1), min(len(a.Unreachable), 1)), cmp.Compare(a.Session, b.Session))
	})
	return faults[:min(len(faults), maxSessionFaults)]
}
