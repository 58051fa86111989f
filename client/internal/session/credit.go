package session

import (
	"context"
	"sync"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client/internal/ctxsync"
	"github.com/claudefs/claudefs/internal/ctxtime"
	"github.com/claudefs/claudefs/internal/invariants"
	"github.com/claudefs/claudefs/wire/wirepb"
)

// maxSpacePoll is the longest pause between two requests for space on behalf of a blocked writer.
const maxSpacePoll = 50 * time.Millisecond

// credit is a session's reservation of device space. A write is accepted only if the credit covers
// the most that its shards can take, so a full cluster fails write(2) and not a later commit.
//
// The counters are bytes of shards since the session began, and only rise: spent <= used <= limit.
// Heartbeats report them to the leader, and its replies raise the limit. The zero value is
// unlimited.
type credit struct {
	mu       sync.Mutex
	enforced bool   // false if the leader does not reserve space
	spent    uint64 // committed, discarded or returned
	used     uint64 // spent, plus the reservations of dirty data
	limit    uint64
	share    uint64 // unused credit that the leader lets this session keep
	refill   bool   // a heartbeat has been requested since the last reply
	needs    map[*uint64]struct{}

	asked    uint64        // number of the last request
	answered uint64        // number of the last request that was answered
	full     bool          // that answer refused a need for good
	replied  chan struct{} // closed by the next reply; nil if no writer waits
}

// take reserves n bytes and reports whether the credit covered them. refill is true if the caller
// should request a heartbeat.
func (s *credit) take(n uint64) (ok, refill bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.enforced && s.used+n > s.limit {
		return false, false
	}
	s.used += n
	if s.enforced && !s.refill && s.limit-s.used < s.share/2 {
		s.refill = true
		return true, true
	}
	return true, false
}

// Spend ends a reservation, after its data has been committed or discarded.
func (s *credit) Spend(n uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.spent += n
	invariants.Check(s.spent <= s.used, "spent %d bytes of %d reserved", s.spent, s.used)
}

// request returns the next report for the leader. It asks for the smallest need of a blocked
// writer, so that a large write that cannot fit does not fail a small one.
func (s *credit) request() *wirepb.SpaceRequest {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.asked++
	return &wirepb.SpaceRequest{Spent: s.spent, Used: s.used, Limit: max(s.limit, s.used), Need: s.leastNeedLocked()}
}

func (s *credit) leastNeedLocked() (least uint64) {
	for need := range s.needs {
		if least == 0 || *need < least {
			least = *need
		}
	}
	return least
}

// grant applies the reply to the last request. It gives back credit beyond twice the share, and
// credit that is too small for the blocked writers, because another session may be able to use it.
func (s *credit) grant(g *wirepb.SpaceGrant) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.enforced, s.refill = g != nil, false
	s.limit, s.share = max(s.limit, s.used, g.GetLimit()), g.GetShare()
	s.answered, s.full = s.asked, g.GetFull()
	var back uint64
	switch unused, need := s.limit-s.used, s.leastNeedLocked(); {
	case unused < need:
		back = unused
	case need == 0 && unused > 2*s.share:
		back = unused - s.share
	}
	s.used, s.spent = s.used+back, s.spent+back
	if s.replied != nil {
		close(s.replied)
		s.replied = nil
	}
}

// IsEnforced reports whether the leader reserves space for this session.
func (s *credit) IsEnforced() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.enforced
}

// blocked reports whether a writer is waiting for credit.
func (s *credit) blocked() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return len(s.needs) > 0
}

// Reserve returns n bytes of credit, waiting for the leader if necessary. It returns cfs.NoSpace if
// the cluster is full.
func (m *Manager) Reserve(ctx context.Context, n uint64) (Reservation, error) {
	for {
		s := m.Current()
		ok, err := m.awaitCredit(ctx, s, n)
		if err != nil {
			return Reservation{}, err
		}
		if ok {
			return Reservation{s, n}, nil
		}
	}
}

// Reservation is credit that has been taken from a session and not yet given to a chunk.
type Reservation struct {
	sess  *Session
	bytes uint64
}

// Release returns the reservation to the cluster.
func (r *Reservation) Release() {
	if r.bytes > 0 {
		r.sess.Space.Spend(r.bytes)
	}
	*r = Reservation{}
}

// Cover reports whether r, topped up from the session's credit, could pay n bytes.
func (m *Manager) Cover(r *Reservation, s *Session, n uint64) bool {
	if r.sess != s {
		r.Release()
		r.sess = s
	}
	if n > r.bytes {
		ok, refill := s.Space.take(n - r.bytes)
		if refill {
			m.Leases.HeartbeatNow()
		}
		if !ok {
			return false
		}
		r.bytes = n
	}
	r.bytes -= n
	return true
}

// awaitCredit takes n bytes of credit from s. It returns false if s has been replaced.
func (m *Manager) awaitCredit(ctx context.Context, s *Session, n uint64) (bool, error) {
	sp := &s.Space
	sp.mu.Lock()
	if sp.needs == nil {
		sp.needs = map[*uint64]struct{}{}
	}
	sp.needs[&n] = struct{}{}
	sp.mu.Unlock()
	defer func() {
		sp.mu.Lock()
		defer sp.mu.Unlock()
		delete(sp.needs, &n)
	}()
	for try, pause := 0, time.Millisecond; m.Current() == s; try++ {
		full, err := m.askForSpace(ctx, sp)
		if err != nil {
			return false, err
		}
		switch ok, _ := sp.take(n); {
		case ok:
			return true, nil
		case full && try > 0:
			return false, cfs.Errorf("write", cfs.NoSpace, "the cluster is full")
		}
		if err := m.hooks.FreeSpace(ctx, try == 0); err != nil {
			return false, err
		}
		if try > 0 {
			ctxtime.Sleep(ctx, pause)
			pause = min(2*pause, maxSpacePoll)
		}
	}
	return false, nil
}

// askForSpace requests a heartbeat and waits for the reply, or for one heartbeat interval. It
// reports whether a request that was made after the call found the cluster full.
func (m *Manager) askForSpace(ctx context.Context, sp *credit) (full bool, err error) {
	sp.mu.Lock()
	if sp.replied == nil {
		sp.replied = make(chan struct{})
	}
	replied, before := sp.replied, sp.asked
	sp.mu.Unlock()
	m.Leases.HeartbeatNow()
	select {
	case <-replied:
	case <-time.After(HeartbeatEvery):
	case <-ctx.Done():
		return false, ctxsync.Error(ctx, "write")
	case <-m.ctx.Done():
		return false, cfs.E("write", cfs.Closed, nil)
	}
	sp.mu.Lock()
	defer sp.mu.Unlock()
	return sp.full && sp.answered > before, nil
}

// RetryWhileFull repeats an operation that flushes an inode for as long as the devices are full.
func RetryWhileFull(flush func() error) error {
	err := flush()
	for ; cfs.KindOf(err) == cfs.NoSpace; err = flush() {
		time.Sleep(maxSpacePoll)
	}
	return err
}
