package lease

import (
	"sync"
	"time"

	"github.com/claudefs/claudefs/cfs"
)

// Renewal extends the leases of one session without the table's lock. It is safe for concurrent
// use.
//
// It works from a heartbeat that Table.Beat has accepted until the table starts a new epoch or
// finds the leases expired. So an extension counts as a heartbeat that came before that decision.
type Renewal struct {
	leaseTime time.Duration

	mu       sync.Mutex
	epoch    uint64 // 0 while heartbeats must go through Table.Beat
	deadline time.Duration
}

// Extend renews the leases for a confirmed heartbeat that lists no open inodes, and reports whether
// it could. The caller must still call Table.Beat soon, which detects overdue recalls.
func (r *Renewal) Extend(epoch uint64, arrived time.Duration) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if epoch == 0 || epoch != r.epoch {
		return false
	}
	r.deadline = max(r.deadline, arrived+r.leaseTime)
	return true
}

// Renewal returns the Renewal of a session, or nil if the session is not open.
func (t *Table) Renewal(id cfs.SessionID) *Renewal {
	if s := t.sessions[id]; s != nil {
		return &s.renewal
	}
	return nil
}

// DiscountStall records that the table's lock has been unavailable until now. Recalls could neither
// be delivered nor answered, so that time does not make them overdue.
func (t *Table) DiscountStall(now time.Duration) { t.stalledUntil = now }

// extend renews the leases, and lets the Renewal do so from now on.
func (s *session) extend(arrived time.Duration) {
	r := &s.renewal
	r.mu.Lock()
	defer r.mu.Unlock()
	r.epoch, r.deadline = s.epoch, max(r.deadline, arrived+r.leaseTime)
	s.deadline = r.deadline
}

// stopRenewal makes the next heartbeat go through Table.Beat.
func (s *session) stopRenewal() {
	r := &s.renewal
	r.mu.Lock()
	defer r.mu.Unlock()
	r.epoch, s.deadline = 0, r.deadline
}

// expired reports whether the session's leases have expired. If so, only Table.Beat renews them.
func (s *session) expired(now time.Duration) bool {
	if now < s.deadline {
		return false
	}
	r := &s.renewal
	r.mu.Lock()
	defer r.mu.Unlock()
	if s.deadline = r.deadline; now >= s.deadline {
		r.epoch = 0
	}
	return now >= s.deadline
}
