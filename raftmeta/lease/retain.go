package lease

import (
	"time"

	"github.com/claudefs/claudefs/cfs"
)

// AdoptEarly lets a session register leases before its first heartbeat of an epoch. That heartbeat
// lets writers proceed, so the session first leases the files whose pages it has kept.
//
// It does nothing while the session has leases of an earlier epoch. Adopting would end them before
// the client has dropped what they cover.
func (t *Table) AdoptEarly(id cfs.SessionID, epoch uint64, now time.Duration) {
	s := t.sessions[id]
	if s == nil || epoch != s.epoch || s.adopted || len(s.leases) > 0 {
		return
	}
	t.adopt(s)
	// Otherwise the next change of one of the files would end this epoch too.
	s.deadline = max(s.deadline, now+t.cfg.LeaseTime)
}
