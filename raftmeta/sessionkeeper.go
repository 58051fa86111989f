package raftmeta

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/chanlock"
	"github.com/claudefs/claudefs/internal/ops"
	"github.com/claudefs/claudefs/raftmeta/fsm"
	"github.com/claudefs/claudefs/raftmeta/internal/control"
)

const (
	// overdueAfter is when the status names a client that has not answered a recall.
	overdueAfter = 1600 * time.Millisecond
	// maxSuspended keeps dead clients from using up the sessions.
	maxSuspended = fsm.MaxSessions / 4
	// maxSuspensions is the number of the largest suspensions that fit in one command.
	maxSuspensions = 32
	// maxHoldsChecked bounds the deleted files of a session whose quotas are checked.
	maxHoldsChecked = 16
	// maxHoldersChecked bounds the sessions for which one round does so.
	maxHoldersChecked = 256
	// lowQuotaBytes is the room below which a volume needs the space of its deleted files.
	lowQuotaBytes = 8 << 20
)

// sessionKeeper decides when the leader ends a silent session.
//
// After Config.SessionTimeout the client uses none of its leases, and the session is suspended. A
// heartbeat resumes it. Both steps go through the log, so that a new leader neither waits for a
// suspended session nor ends a resumed one early.
//
// A suspended session ends after Config.SessionLimit. If its client can replay, it is absent (see
// replayKeeper), and gives up its leases, its space and its contested locks without ending.
// Otherwise it keeps them, and ends when another client needs them.
type sessionKeeper struct {
	sessionTable
	log    control.Log
	cfg    *Config
	leases *leases
	ledger *ledger
	// losing is called before sessions are ended.
	losing func(context.Context)
	// changing is held while sessions are suspended or resumed, so that the log has the same order.
	changing chanlock.Mutex
	// anySuspended spares lock requests a read of the state. It may be one round late.
	anySuspended atomic.Bool
	// resuming is the set of the sessions whose heartbeats wait for changing.
	resuming sync.Map
	// nextHolder is where expire continues to check the deleted files of suspended sessions.
	nextHolder int
}

// load adds the sessions of an earlier leader.
func (k *sessionKeeper) load(r fsm.Reader, open []fsm.Session) error {
	for _, s := range open {
		record, err := fsm.ReadSuspension(r, s.ID)
		if err != nil {
			return err
		}
		k.add(s.ID, s.Name, record != nil)
		k.noteService(s)
		if record != nil {
			k.anySuspended.Store(true)
			k.leases.t.Suspend(s.ID, record.Written, record.Complete)
		}
	}
	k.leases.settleLocked() // Without live sessions, no heartbeat would do it.
	return nil
}

// renew restarts a session's timer, and resumes it if necessary. It returns false if the session
// has ended.
func (k *sessionKeeper) renew(ctx context.Context, id cfs.SessionID) (bool, error) {
	if ok, suspended := k.touch(id); !ok || !suspended {
		return ok, nil
	}
	k.resuming.Store(id, nil)
	defer k.resuming.Delete(id)
	k.changing.Lock()
	defer k.changing.Unlock()
	if ok, suspended := k.touch(id); !ok || !suspended {
		return ok, nil
	}
	// After an outage all clients return at once, so one command resumes all that are waiting.
	batch := []cfs.SessionID{id}
	k.resuming.Range(func(key, _ any) bool {
		other := key.(cfs.SessionID)
		if other != id && k.update(other, func(s *liveness) bool { return s.suspended && !s.fenced }) {
			batch = append(batch, other)
		}
		return len(batch) < fsm.MaxOps
	})
	slices.Sort(batch)
	err := k.resume(ctx, batch)
	if cfs.KindOf(err) == cfs.NoSession && len(batch) > 1 { // Another of them may have ended.
		err = k.resume(ctx, []cfs.SessionID{id})
	}
	return err == nil && k.update(id, func(s *liveness) bool { return !s.fenced }), err
}

// resume resumes all of the sessions or none. The caller holds changing.
func (k *sessionKeeper) resume(ctx context.Context, ids []cfs.SessionID) error {
	ops := make([]cfs.Op, len(ids))
	for i, id := range ids {
		ops[i] = cfs.Op{Kind: cfs.OpSuspendSession, Sess: id}
	}
	reply, err := k.log.Propose(ctx, ops...)
	if err != nil {
		return err
	}
	if reply.Kind != cfs.KindOK {
		return cfs.E("resume session", reply.Kind, nil)
	}
	for _, id := range ids {
		k.cfg.Logger.Info("resuming session", "session", id)
		k.update(id, func(s *liveness) bool {
			s.suspended, s.unreserved = s.fenced, false
			return true
		})
	}
	return nil
}

// tick is one round of the leader's control loop.
func (k *sessionKeeper) tick(ctx context.Context) error {
	return errors.Join(k.suspendSilent(ctx), k.expire(ctx))
}

// suspendSilent suspends the sessions that have timed out. It takes two rounds, because a leader
// that has just stalled has yet to read their heartbeats.
func (k *sessionKeeper) suspendSilent(ctx context.Context) error {
	if !k.changing.TryLock() {
		return nil
	}
	defer k.changing.Unlock()
	supported := k.log.Map().Level >= cfs.LevelSuspension
	silent := k.filter(func(_ cfs.SessionID, s *liveness) bool {
		wasLate := s.late
		if s.late = k.silenceLocked(s) > k.cfg.SessionTimeout; !s.late || !wasLate || s.suspended {
			return false
		}
		s.suspended, s.fenced = true, s.fenced || !supported || isService(s.name)
		return !s.fenced
	})
	var errs []error
	for batch := range slices.Chunk(silent, maxSuspensions) {
		var ops []cfs.Op
		for _, id := range batch {
			k.cfg.Logger.Info("suspending silent session", "session", id)
			ops = append(ops, cfs.Op{Kind: cfs.OpSuspendSession, Sess: id, Value: k.leases.suspend(id).Encode()})
		}
		// Without the record, a new leader only waits for the timeout again.
		_, err := k.log.Propose(ctx, ops...)
		errs = append(errs, err)
	}
	return errors.Join(errs...)
}

// expire ends the suspended sessions that cannot be kept.
func (k *sessionKeeper) expire(ctx context.Context) error {
	reasons := map[cfs.SessionID]string{}
	squeezed, low := k.ledger.pressure(time.Now())
	k.noteOverdue()
	suspended := k.filter(func(id cfs.SessionID, s *liveness) bool {
		if s.suspended && (s.fenced || time.Since(s.lastSeen) > k.cfg.SessionLimit && !k.inGraceLocked(s)) {
			reasons[id] = "timed out"
		} else if s.suspended && s.service.isRetired() && !k.inGraceLocked(s) {
			reasons[id] = "another gateway has taken its service"
		} else if s.suspended && squeezed && s.absence != 0 {
			s.unreserved = true
		} else if s.suspended && squeezed {
			reasons[id] = "another client needs its reserved space"
		}
		return s.suspended
	})
	k.anySuspended.Store(len(suspended) > 0)
	for batch := range slices.Chunk(suspended, fsm.MaxOps) {
		k.leases.mu.Lock()
		for _, id := range batch {
			if !k.update(id, func(s *liveness) bool { return s.suspended }) {
				continue
			}
			if k.leases.t.SkipSyncs(id); k.leases.t.Contested(id) {
				reasons[id] = cmp.Or(reasons[id], "another client needs its files")
			}
		}
		k.leases.mu.Unlock()
	}
	for _, id := range suspended[:max(0, len(suspended)-maxSuspended)] {
		reasons[id] = "too many sessions are suspended"
	}
	var errs []error
	for range min(len(suspended), maxHoldersChecked) {
		k.nextHolder = (k.nextHolder + 1) % len(suspended)
		switch id := suspended[k.nextHolder]; {
		case !k.holdsScarceSpace(id, low):
		case k.update(id, func(s *liveness) bool { return s.absence != 0 }):
			k.cfg.Logger.Info("releasing the deleted files of a suspended session, because their space is needed", "session", id)
			_, err := k.log.Propose(ctx, ops.Replay{Session: id, Step: cfs.ReplayRelease}.Op())
			errs = append(errs, err)
		default:
			reasons[id] = "the space of its deleted files is needed"
		}
	}
	return errors.Join(append(errs, k.end(ctx, reasons))...)
}

// noteOverdue records for the status which sessions hold up a recall.
func (k *sessionKeeper) noteOverdue() {
	k.leases.mu.Lock()
	defer k.leases.mu.Unlock()
	before := k.leases.now() - overdueAfter
	for id := range k.leases.t.Recalled() {
		if ino := k.leases.t.Overdue(id, before); ino != 0 {
			k.update(id, func(s *liveness) bool {
				s.overdue, s.overdueAt = ino, time.Now()
				return true
			})
		}
	}
}

// holdsScarceSpace reports whether a session keeps a deleted file whose volume, or the cluster if
// low is set, is nearly full.
func (k *sessionKeeper) holdsScarceSpace(id cfs.SessionID, low bool) (scarce bool) {
	if !low && !k.log.Map().Volumes.Quotas {
		return false
	}
	err := k.log.View(func(v fsm.Reader) error {
		held, err := fsm.HeldBy(v, id, 0, maxHoldsChecked)
		for _, i := range held {
			attr, attrErr := fsm.Inode(v, i)
			room, roomErr := fsm.Room(v, attr.Volume)
			scarce, err = scarce || low || room.Bytes < lowQuotaBytes || room.Inodes == 0, cmp.Or(err, attrErr, roomErr)
		}
		return err
	})
	return scarce && err == nil // The store reports its own damage.
}

// end ends those of the given sessions that are suspended.
func (k *sessionKeeper) end(ctx context.Context, reasons map[cfs.SessionID]string) error {
	fenceIfSuspended := func(s *liveness) bool {
		s.fenced = s.fenced || s.suspended
		return s.suspended
	}
	var ops []cfs.Op
	for _, id := range slices.Sorted(maps.Keys(reasons)) {
		if len(ops) < fsm.MaxOps && k.update(id, fenceIfSuspended) {
			k.cfg.Logger.Info("expiring session", "session", id, "reason", reasons[id])
			ops = append(ops, cfs.Op{Kind: cfs.OpExpireSession, Sess: id})
		}
	}
	if len(ops) == 0 {
		return nil
	}
	k.losing(ctx)
	_, err := k.log.Propose(ctx, ops...)
	return err
}
