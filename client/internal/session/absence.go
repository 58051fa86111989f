package session

import (
	"context"
	"math"
	"sync"
	"sync/atomic"
	"time"

	"github.com/claudefs/claudefs/client/internal/ctxsync"
	"github.com/claudefs/claudefs/internal/notify"
	"github.com/claudefs/claudefs/wire/wirepb"
)

// absence is the client's side of a session's absences; see cfs.ReplayStep. Only heartbeats advance
// it. The zero value is that of a session that has none.
type absence struct {
	id      atomic.Uint64 // of the current one, or 0; changed under mu
	changed notify.Notifier

	mu       sync.Mutex
	admitted bool
	replayed bool   // the client has nothing left, and asks for the end
	heard    uint64 // the leader's log index when the client was last in contact
	fenced   uint64 // the index of the last wirepb.Breaks that the client has handled
	givenUp  bool   // the client cannot handle them, and asks for the end of the session
	// fencedBelow is the next sequence number at the time of the last fence, or 0.
	fencedBelow uint64
}

// Absence returns the absence that the session has yet to replay, or 0.
func (s *Session) Absence() uint64 { return s.absence.id.Load() }

// request returns the step that the next heartbeat asks for, or nil.
func (a *absence) request() *wirepb.Replay {
	a.mu.Lock()
	defer a.mu.Unlock()
	r := &wirepb.Replay{Absence: a.id.Load(), Heard: a.heard, Done: a.admitted, Fences: !a.givenUp, Fenced: a.fenced}
	if r.Absence == 0 || a.admitted && !a.replayed {
		return nil
	}
	if r.Heard == 0 { // This process has buffered nothing that a broken claim could have protected.
		r.Heard = math.MaxUint64
	}
	return r
}

// update applies the reply to a heartbeat, and reports whether it names a new absence.
func (a *absence) update(asked *wirepb.Replay, reply *wirepb.HeartbeatReply) (began bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	old := a.id.Swap(reply.Absence)
	if old != reply.Absence {
		a.admitted, a.replayed = false, false
	} else if asked != nil {
		a.admitted = reply.Breaks == nil
	}
	if reply.Absence == 0 || a.admitted {
		a.heard = max(a.heard, reply.Index)
	}
	if old != reply.Absence || asked != nil {
		a.changed.Notify()
	}
	return reply.Absence != 0 && reply.Absence != old
}

// refused has the admission repeated, if a refused command has named the current absence.
func (a *absence) refused(id uint64) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.admitted = a.admitted && id != a.id.Load()
}

// current returns the absence that commands must name, and false if they must wait instead.
func (a *absence) current() (id uint64, admitted bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.id.Load(), a.admitted || a.id.Load() == 0
}

// Replayed ends an absence, unless another has followed. The session has no buffered change and no
// lease from before it.
func (m *Manager) Replayed(s *Session, absence uint64) {
	a := &s.absence
	// The cluster checks nothing after the absence. A fenced command that is delayed in the network,
	// or between its retries, must be below the low-water mark by then.
	m.awaitLowWater(s, a.settledBelow())
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.id.Load() == absence {
		a.replayed = true
		m.Leases.HeartbeatNow()
	}
}

// noteAbsence applies a heartbeat's reply, and reports whether the session may use leases.
func (m *Manager) noteAbsence(s *Session, asked *wirepb.Replay, reply *wirepb.HeartbeatReply) bool {
	was := s.Absence()
	if s.absence.update(asked, reply) {
		m.Leases.expire()
		m.hooks.Returned(s, reply.Absence)
		m.Leases.HeartbeatNow()
	} else if was != 0 && reply.Absence == 0 {
		m.hooks.Present()
	} else if reply.Breaks != nil {
		m.fence(s, reply.Breaks)
	}
	return reply.Absence == 0
}

// fence handles the breaks that keep a session from being admitted, and asks again.
func (m *Manager) fence(s *Session, b *wirepb.Breaks) {
	handled, next := m.hooks.Fence(b), s.seqs.peek()
	a := &s.absence
	a.mu.Lock()
	defer a.mu.Unlock()
	if handled {
		a.fenced, a.fencedBelow = b.Index, next
	} else {
		a.givenUp = true
	}
	if a.replayed { // The commands that this fence has failed must be below the low-water mark too.
		a.replayed = false
		go m.Replayed(s, a.id.Load())
	}
	m.Leases.HeartbeatNow()
}

// settledBelow returns the low-water mark that the end of the absence needs.
func (a *absence) settledBelow() uint64 {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.fencedBelow
}

// AwaitAdmission waits until a session has been admitted, and so has been fenced if necessary, or
// has ended.
func (m *Manager) AwaitAdmission(ctx context.Context, s *Session) error {
	return m.awaitAbsence(ctx, s, func() bool {
		_, admitted := s.absence.current()
		return admitted
	})
}

// AwaitPresence waits until a session is not absent, or has ended.
func (m *Manager) AwaitPresence(ctx context.Context, s *Session) error {
	return m.awaitAbsence(ctx, s, func() bool { return s.Absence() == 0 })
}

func (m *Manager) awaitAbsence(ctx context.Context, s *Session, done func() bool) error {
	const op = "wait for the replay"
	for {
		changed := s.absence.changed.Next()
		if done() || m.Current() != s {
			return nil
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return ctxsync.Error(ctx, op)
		case <-m.ctx.Done():
			return ctxsync.Error(m.ctx, op)
		}
	}
}

// AwaitHeartbeat waits, after a long silence, until the client knows whether its session is absent.
// The caller has just reached the leader, so it gives up after about one heartbeat's timeout.
func (m *Manager) AwaitHeartbeat(ctx context.Context) {
	if !m.Leases.MayBeAbsent() {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, 6*HeartbeatEvery)
	defer cancel()
	for m.Leases.HeartbeatNow(); ctx.Err() == nil; {
		beat := m.beats.Next()
		if !m.Leases.MayBeAbsent() || m.Current().Absence() != 0 {
			return
		}
		select {
		case <-beat:
		case <-ctx.Done():
		}
	}
}

// awaitResend waits until a command that was refused as cfs.Absent is worth sending again, and
// makes it name the current absence.
func (m *Manager) awaitResend(ctx context.Context, k *Command) error {
	a := &k.In.absence
	a.refused(k.Absence)
	for waited := false; ; waited = true {
		changed := a.changed.Next()
		id, admitted := a.current()
		if admitted && (waited || id != k.Absence) || m.Current() != k.In {
			k.Absence = id
			return nil
		}
		m.Leases.HeartbeatNow()
		select {
		case <-changed:
		case <-time.After(HeartbeatEvery):
		case <-ctx.Done():
			return ctxsync.Error(ctx, OpName(k.Ops, 0))
		case <-m.ctx.Done():
			return ctxsync.Error(m.ctx, OpName(k.Ops, 0))
		}
	}
}
