package raftmeta

import (
	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/invariants"
	"github.com/claudefs/claudefs/raftmeta/fsm"
	"github.com/claudefs/claudefs/raftmeta/internal/control"
)

// The numbers in this file are those of the session invariants in the package documentation.

// checkSessions checks invariant 1. It runs in the Raft loop, so the state cannot change.
func (ls *leaderState) checkSessions(changes []sessionChange) {
	usage, err := control.Read(ls.host, fsm.ReadUsage)
	if err != nil {
		return // The store reports its own damage.
	}
	ls.leases.mu.Lock()
	defer ls.leases.mu.Unlock()
	for _, c := range changes {
		_, keyed := ls.keys.Get(c.id)
		timed, leased := ls.sessions.isOpen(c.id), ls.leases.t.Known(c.id)
		invariants.Check(timed == keyed && timed == leased,
			"session %d: (1) in the session table: %v, key table: %v, lease table: %v", c.id, timed, keyed, leased)
	}
	ls.sessions.mu.Lock()
	defer ls.sessions.mu.Unlock()
	timed, leased := len(ls.sessions.open), ls.leases.t.Sessions()
	invariants.Check(uint64(timed) == usage.Sessions && timed == leased,
		"sessions: (1) %d in the state, %d in the session table, %d in the lease table", usage.Sessions, timed, leased)
}

// checkTransition checks invariants 2 to 4 for a change from old to s.
func (s *liveness) checkTransition(id cfs.SessionID, old liveness) {
	suspended, resumed := s.suspended && !old.suspended, old.suspended && !s.suspended
	invariants.Check(!suspended || old.fenced || old.late && s.late, "session %d: (2) suspended before its timeout", id)
	if old.fenced {
		invariants.Check(s.fenced, "session %d: (3) no longer fenced", id)
		invariants.Check(!resumed && !s.lastSeen.After(old.lastSeen), "session %d: (4) renewed while fenced", id)
	}
}
