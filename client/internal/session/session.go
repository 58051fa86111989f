package session

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client/internal/ctxsync"
	"github.com/claudefs/claudefs/internal/chanlock"
	"github.com/claudefs/claudefs/internal/notify"
	"github.com/claudefs/claudefs/internal/ops"
	"github.com/claudefs/claudefs/internal/ratelimit"
	"github.com/claudefs/claudefs/wire"
	"github.com/claudefs/claudefs/wire/wirepb"
)

// Session is the client's side of one session.
type Session struct {
	ID            cfs.SessionID
	seqs          *window
	stripes       *window
	lastSentNS    atomic.Int64 // when the last command was sent, Unix ns
	ackedFloor    atomic.Uint64
	ackedLowWater atomic.Uint64
	// opensSentIn is the last epoch in which the open inodes were reported. Only Heartbeat uses it.
	opensSentIn uint64
	// ReplacedAt is when the session replaced one that had expired; zero for the first.
	ReplacedAt time.Time
	Space      credit
	absence    absence
	endedBy    atomic.Pointer[error] // the first refusal of a heartbeat
}

// EndedBy returns why an expired session has ended, as far as the leader has said. Its kind is
// cfs.NoSession.
func (s *Session) EndedBy() error {
	if err := s.endedBy.Load(); err != nil {
		return *err
	}
	return cfs.E("commit", cfs.NoSession, nil)
}

// NextStripeID implements stripeio.IDSource.
func (s *Session) NextStripeID() cfs.StripeID {
	return cfs.StripeID{Session: s.ID, Counter: s.stripes.take()}
}

// AbandonStripeID implements stripeio.IDSource.
func (s *Session) AbandonStripeID(id cfs.StripeID) { s.stripes.settle(id.Counter) }

// SettleStripes lets the session's floor pass stripes that are committed or abandoned.
func (s *Session) SettleStripes(extents []cfs.Extent) {
	for i := range extents {
		if extents[i].Kind == cfs.ExtentStripe {
			s.stripes.settle(extents[i].Stripe.Counter)
		}
	}
}

// Saved is the state from which another process can continue a session.
type Saved struct {
	ID                    cfs.SessionID
	ReplacedAt            time.Time
	NextSeq, NextStripe   uint64
	SpaceUsed, SpaceLimit uint64
}

// Save returns the state of a session that is no longer in use.
func (s *Session) Save() Saved {
	nextSeq, nextStripe := s.seqs.peek(), s.stripes.peek()
	s.Space.mu.Lock()
	defer s.Space.mu.Unlock()
	return Saved{s.ID, s.ReplacedAt, nextSeq, nextStripe, s.Space.used, s.Space.limit}
}

// Hooks connect a Manager to the state that depends on its sessions and leases.
type Hooks struct {
	// Report adds the unreachable nodes to a heartbeat, and the open inodes if withOpens is set.
	Report func(req *wirepb.Heartbeat, withOpens bool)
	// Reported is called when the leader has accepted that heartbeat.
	Reported func(req *wirepb.Heartbeat)
	// Syncing is called while the leader prepares a snapshot or a backup.
	Syncing func()
	// Recall must not block. It ends with Leases.Acknowledge or Leases.Unclaim, possibly later.
	Recall func(epoch uint64, r *wirepb.Recall)
	// ExclusiveLeases returns the inodes whose exclusive leases the session has.
	ExclusiveLeases func() []uint64
	// EpochEnded drops what was cached under the read leases, before the next epoch is used. left
	// is how long they would still have lasted.
	EpochEnded func(next uint64, left time.Duration)
	// Expiring is called before an expired session is replaced, and Expired afterwards.
	Expiring, Expired func(old *Session)
	// Returned is called when the session learns of an absence, and must not wait for the cluster. It
	// starts the replay, which ends with Manager.Replayed. Present is called after the absence.
	Returned func(s *Session, absence uint64)
	Present  func()
	// Claims returns the cfs.Op.ClaimIDs of the session's uncommitted operations.
	Claims func() []uint64
	// Fence drops the changes that relied on broken locks and claims, and must not wait for the
	// cluster. If it returns false, the whole session ends instead.
	Fence func(*wirepb.Breaks) bool
	// FreeSpace starts to release reserved space for a blocked writer, and waits if wait is set.
	FreeSpace func(ctx context.Context, wait bool) error
}

// Manager keeps a session alive, and replaces it when it has expired.
type Manager struct {
	*Conn
	Leases  *Leases
	Dates   Dates
	Gateway atomic.Pointer[wirepb.Gateway] // announced in heartbeats, unless nil

	// The state of the cluster as of the last heartbeat.
	MetadataFull, InlineFull, SpaceLow atomic.Bool
	SpaceLowNS                         atomic.Int64 // Unix time at which SpaceLow was last set

	// Ops and Bytes have the session's share of its rate limits.
	Ops, Bytes ratelimit.Bucket

	hooks    Hooks
	current  atomic.Pointer[Session]
	commands chan struct{}   // a semaphore
	opening  ctxsync.Mutex   // held while a session is replaced
	ending   chanlock.Mutex  // held while an epoch ends
	beats    notify.Notifier // after each heartbeat
	clock    atomic.Pointer[clockReading]
	listDue  atomic.Bool // the next watch lists the exclusive leases

	// isFinal is set if the current session is never replaced, and finalEnded is closed when that has
	// ended. opening guards both changes.
	isFinal    bool
	finalEnded chan struct{}
}

// NewManager returns a Manager that needs Open or Resume. A nil boot is CLOCK_BOOTTIME.
func NewManager(c *Conn, boot func() int64, hooks Hooks) *Manager {
	m := &Manager{
		Conn: c, Leases: newLeases(boot), hooks: hooks, commands: make(chan struct{}, maxCommands), opening: ctxsync.NewMutex(),
		finalEnded: make(chan struct{}),
	}
	m.Dates.boot = m.Leases.Now
	return m
}

// Resume makes a saved session the current one.
func (m *Manager) Resume(st Saved) *Session {
	s := &Session{ID: st.ID, ReplacedAt: st.ReplacedAt, seqs: newWindow(st.NextSeq), stripes: newWindow(st.NextStripe)}
	s.Space = credit{enforced: true, spent: st.SpaceUsed, used: st.SpaceUsed, limit: max(st.SpaceUsed, st.SpaceLimit)}
	if m.Current() != nil {
		s.ReplacedAt = time.Now()
	}
	m.current.Store(s)
	m.Leases.begin(s.ID, 0)
	return s
}

// Current returns the current session.
func (m *Manager) Current() *Session { return m.current.Load() }

// Open opens a session and makes it the current one.
func (m *Manager) Open(ctx context.Context) error {
	cmd := cfs.Command{Ops: []cfs.Op{ops.OpenSession{Name: m.cfg.Dial.Hello.Name, CanReplay: true}.Op()}}
	reply, _, err := m.send(ctx, &Command{Command: cmd})
	if err != nil {
		return err
	}
	if reply.Kind != cfs.KindOK {
		return cfs.E("open session", reply.Kind, nil)
	}
	m.Resume(Saved{ID: reply.Results[0].Session, NextSeq: 1, NextStripe: 1})
	return nil
}

// Replace opens a new session after old has expired, unless another goroutine has done so.
func (m *Manager) Replace(ctx context.Context, old *Session) error {
	if err := m.opening.Lock(ctx); err != nil {
		return err
	}
	defer m.opening.Unlock()
	if m.Current() != old {
		return nil
	}
	if m.ctx.Err() != nil { // Close has ended it
		return cfs.E("open session", cfs.Closed, nil)
	}
	if m.isFinal {
		select {
		case <-m.finalEnded:
		default:
			m.Leases.expire()
			close(m.finalEnded)
		}
		return old.EndedBy()
	}
	m.log.Warn("session expired; its uncommitted writes, if any, are lost", "session", uint64(old.ID), "err", old.EndedBy())
	m.hooks.Expiring(old)
	// The new session comes first, so that a write after a reported loss goes into it.
	if err := m.Open(ctx); err != nil {
		return err
	}
	m.hooks.Expired(old)
	old.absence.changed.Notify()
	return nil
}

// MakeFinal returns the current session, which is never replaced from now on.
func (m *Manager) MakeFinal(ctx context.Context) (*Session, error) {
	if err := m.opening.Lock(ctx); err != nil {
		return nil, err
	}
	defer m.opening.Unlock()
	m.isFinal = true
	return m.Current(), nil
}

// FinalEnded returns a channel that is closed when the result of MakeFinal is known to have ended.
func (m *Manager) FinalEnded() <-chan struct{} { return m.finalEnded }

// End closes the session, so that other clients need not wait for it to expire. It calls invalidate
// once the leases have ended here. Heartbeats must have stopped.
func (m *Manager) End(ctx context.Context, report *wirepb.UseReport, invalidate func()) {
	m.Leases.begin(0, 0)
	invalidate()
	ctx, cancel := context.WithTimeout(ctx, endTimeout)
	defer cancel()
	last := &wirepb.Heartbeat{Session: uint64(m.Current().ID), Last: true, Use: report}
	if _, err := m.Call(ctx, wire.OpHeartbeat, last, nil); err != nil {
		m.log.Debug("failed to close the session; it will expire", "err", err)
	}
}
