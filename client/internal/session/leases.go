package session

import (
	"sync"
	"sync/atomic"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client/internal/ctxsync"
	"github.com/claudefs/claudefs/internal/boottime"
	"github.com/claudefs/claudefs/internal/invariants"
	"github.com/claudefs/claudefs/wire/wirepb"
)

const (
	// leaseTime bounds how long a heartbeat renews the read leases for, whatever the leader says.
	leaseTime = 1500 * time.Millisecond
	// sessionTime is how long a confirmed heartbeat guarantees the session and its exclusive
	// leases. The cluster may end them after 10 s of silence.
	sessionTime = 8 * time.Second
	// watchTimeout bounds one Watch: the leader answers one after about a second.
	watchTimeout = 3 * time.Second
	// endTimeout bounds the request that closes the session. Otherwise the session expires.
	endTimeout = time.Second
	// maxWatches bounds the Watches in flight: one that waits, and those with acknowledgements.
	maxWatches = 4
	// maxAcks bounds the queued acknowledgements. The leader repeats the other recalls.
	maxAcks = 64 << 10
	// maxAcksSent bounds those of one Watch.
	maxAcksSent = 1024
	// While at least ackBatchFrom recalls are being served, acknowledgements wait up to ackDelay,
	// so that they share a Watch.
	ackBatchFrom = 16
	ackDelay     = 2 * time.Millisecond
)

// LeaseState says how long the leases last. It is immutable, so its fields are always consistent.
type LeaseState struct {
	Session cfs.SessionID
	Epoch   uint64 // as the leader numbers it; 0: none yet
	// LeaseGen increases whenever the read leases end.
	LeaseGen       uint64
	ReadUntil      int64 // CLOCK_BOOTTIME at which the read leases expire, or 0
	ExclusiveUntil int64 // the same for exclusive leases
	ReadSince      int64 // when the read leases were last renewed after a gap
}

// Leases tracks the validity of the session's leases, and the recalls that are being served.
type Leases struct {
	state        atomic.Pointer[LeaseState]
	Now          func() int64
	heartbeatDue chan struct{}          // a heartbeat is due at once
	acked        chan struct{}          // acknowledgements wait
	inUse        atomic.Pointer[uint32] // for the next Watch, or nil

	mu      sync.Mutex // serializes changes of state, and guards the rest
	acks    []*wirepb.Ack
	batched bool                // acks wait for more
	serving map[uint64]struct{} // recalls that are being served
}

func newLeases(boot func() int64) *Leases {
	if boot == nil {
		boot = boottime.New().Now
	}
	l := &Leases{Now: boot, heartbeatDue: make(chan struct{}, 1), acked: make(chan struct{}, 1), serving: map[uint64]struct{}{}}
	l.state.Store(&LeaseState{})
	return l
}

func (l *Leases) storeLocked(next *LeaseState) {
	if invariants.Enabled {
		old := l.state.Load()
		renewed := next.LeaseGen == old.LeaseGen && next.Session == old.Session && next.Epoch == old.Epoch && next.ReadUntil >= old.ReadUntil
		invariants.Check(renewed || next.LeaseGen > old.LeaseGen, "leases changed from %+v to %+v", old, next)
		invariants.Check(next.ReadUntil <= next.ExclusiveUntil && (next.Epoch != 0 || next.ReadUntil == 0), "leases are %+v", next)
	}
	l.state.Store(next)
}

// begin starts a lease generation for a new session or epoch. It drops pending acknowledgements,
// which mean nothing in the new epoch.
func (l *Leases) begin(session cfs.SessionID, epoch uint64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.beginLocked(session, epoch)
}

func (l *Leases) beginLocked(session cfs.SessionID, epoch uint64) {
	old := l.state.Load()
	next := &LeaseState{Session: session, Epoch: epoch, LeaseGen: old.LeaseGen + 1}
	if session == old.Session {
		next.ExclusiveUntil = old.ExclusiveUntil
	}
	l.storeLocked(next)
	l.acks, l.serving = nil, map[uint64]struct{}{}
	ctxsync.Signal(l.heartbeatDue)
	ctxsync.Signal(l.acked) // to replace the Watch in flight
}

// startEpoch switches to the epoch in a response, unless the request was sent in an earlier
// generation.
func (l *Leases) startEpoch(leaseGen, epoch uint64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if s := l.state.Load(); s.LeaseGen == leaseGen && epoch != 0 && epoch != s.Epoch {
		l.beginLocked(s.Session, epoch)
	}
}

// endEpoch ends the read leases if a response names another epoch, and returns the new generation.
func (l *Leases) endEpoch(leaseGen, epoch uint64) (uint64, bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	s := l.state.Load()
	if s.LeaseGen != leaseGen || s.Epoch == 0 || epoch == 0 || epoch == s.Epoch {
		return 0, false
	}
	next := *s
	next.LeaseGen, next.ReadUntil = s.LeaseGen+1, 0
	l.storeLocked(&next)
	return next.LeaseGen, true
}

// Invalidate starts a new generation within the epoch, which empties the cache.
func (l *Leases) Invalidate() {
	l.mu.Lock()
	defer l.mu.Unlock()
	next := *l.state.Load()
	next.LeaseGen++
	l.storeLocked(&next)
}

// expire ends all leases, including the exclusive ones, until the next call of renew.
func (l *Leases) expire() {
	l.mu.Lock()
	defer l.mu.Unlock()
	next := *l.state.Load()
	next.LeaseGen++
	next.ReadUntil, next.ExclusiveUntil = 0, 1 // 0 would mean that there has been no heartbeat
	l.storeLocked(&next)
}

// renew extends the leases from the time at which a confirmed heartbeat was sent.
func (l *Leases) renew(leaseGen uint64, sent int64, lease time.Duration) {
	l.mu.Lock()
	defer l.mu.Unlock()
	s := l.state.Load()
	if s.LeaseGen != leaseGen {
		return
	}
	next := *s
	next.ExclusiveUntil = max(s.ExclusiveUntil, sent+int64(sessionTime))
	if now := l.Now(); now >= s.ReadUntil {
		next.ReadSince = now
	}
	if s.Epoch != 0 {
		next.ReadUntil = max(s.ReadUntil, sent+int64(min(lease, leaseTime)))
	}
	l.storeLocked(&next)
}

// IsLate reports whether no recent heartbeat has been confirmed.
func (s *LeaseState) IsLate(now int64) bool {
	return s.ExclusiveUntil != 0 && now > s.ExclusiveUntil-int64(sessionTime-leaseTime)
}

// MayBeAbsent reports whether other clients may have stopped waiting for the session. It stays true
// until the end of a replay.
func (l *Leases) MayBeAbsent() bool {
	until := l.State().ExclusiveUntil
	return until != 0 && l.Now() >= until
}

// takeAcks returns the acknowledgements for the next Watch, and their state.
func (l *Leases) takeAcks(now bool) (*LeaseState, []*wirepb.Ack) {
	l.mu.Lock()
	defer l.mu.Unlock()
	st := l.state.Load()
	if !now || len(l.acks) == 0 || l.batched {
		return st, nil
	}
	n := min(len(l.acks), maxAcksSent)
	acks := l.acks[:n:n]
	l.acks = l.acks[n:]
	if len(l.acks) > 0 {
		ctxsync.Signal(l.acked)
	}
	return st, acks
}

// claim reports whether a recall is of the current epoch and is not being served already.
func (l *Leases) claim(epoch, id uint64) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if _, known := l.serving[id]; known || l.state.Load().Epoch != epoch {
		return false
	}
	l.serving[id] = struct{}{}
	return true
}

// Acknowledge answers a recall of an epoch.
func (l *Leases) Acknowledge(epoch uint64, a *wirepb.Ack) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.state.Load().Epoch != epoch {
		return
	}
	delete(l.serving, a.Id) // if the queue is full, the recall is served again
	if len(l.acks) >= maxAcks {
		return
	}
	l.acks = append(l.acks, a)
	switch {
	case len(l.serving) == 0:
		l.batched = false
	case len(l.acks) == 1 && len(l.serving) >= ackBatchFrom && !l.batched:
		l.batched = true
		time.AfterFunc(ackDelay, l.endBatch)
	}
	if !l.batched {
		ctxsync.Signal(l.acked)
	}
}

// answerTogether lets the acknowledgements of n recalls that have just been claimed share a Watch,
// unless they would wait for older ones. One change often recalls several leases, and needs them
// all.
func (l *Leases) answerTogether(n int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if n > 1 && len(l.serving) == n && len(l.acks) == 0 && !l.batched {
		l.batched = true
		time.AfterFunc(ackDelay, l.endBatch)
	}
}

func (l *Leases) endBatch() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.batched = false
	ctxsync.Signal(l.acked)
}

// State returns the state of the leases.
func (l *Leases) State() *LeaseState { return l.state.Load() }

// HeartbeatNow requests a heartbeat before the next is due.
func (l *Leases) HeartbeatNow() { ctxsync.Signal(l.heartbeatDue) }

// ReportInUse asks the leader to recall all but n of the session's read leases. The request may be
// lost.
func (l *Leases) ReportInUse(n int) { l.inUse.Store(new(uint32(n))) }

// Unclaim lets a recall be served again when it is next delivered.
func (l *Leases) Unclaim(id uint64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	delete(l.serving, id)
}
