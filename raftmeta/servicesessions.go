package raftmeta

import (
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/ops"
	"github.com/claudefs/claudefs/raftmeta/fsm"
)

// serviceRole is the leader's record of a session that has taken a service; see cfs.ServiceStep.
type serviceRole struct {
	taken bool
	// retiredAt is when this leader learned that another session has taken the service, or zero.
	retiredAt time.Time
}

func (r serviceRole) isRetired() bool { return !r.retiredAt.IsZero() }

// noteService copies the role of a session from the state.
func (t *sessionTable) noteService(stored fsm.Session) {
	t.update(stored.ID, func(s *liveness) bool {
		s.service.taken = stored.Service != ""
		if stored.Retired && !s.service.isRetired() {
			s.service.retiredAt = time.Now()
		}
		return true
	})
}

// loadServices calls noteService for sessions whose role may have changed.
func (t *sessionTable) loadServices(r fsm.Reader, ids []cfs.SessionID) error {
	for _, id := range ids {
		stored, err := fsm.ReadSession(r, id)
		if err != nil {
			return err
		}
		t.noteService(stored)
	}
	return nil
}

// inGraceLocked reports whether the locks of a session resist waiters, so that the clients of its
// service can reclaim them.
func (t *sessionTable) inGraceLocked(s *liveness) bool {
	if s.service.isRetired() {
		return time.Since(s.service.retiredAt) < cfs.ServiceGrace
	}
	return s.service.taken && t.silenceLocked(s) < cfs.ServiceGrace
}

func isServiceTake(op cfs.Op) bool {
	return op.Kind == cfs.OpService && ops.AsService(&op).Step == cfs.ServiceTake
}
