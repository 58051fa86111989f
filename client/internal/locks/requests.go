package locks

import (
	"context"
	"errors"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client/internal/ctxsync"
	"github.com/claudefs/claudefs/client/internal/session"
	"github.com/claudefs/claudefs/internal/ops"
)

// Set sets or removes a lock; see client.Client.SetLock.
func (t *Table) Set(ctx context.Context, i cfs.Ino, l cfs.Lock, wait bool) error {
	if l.Kind == cfs.LockFlock {
		l.Start, l.End = 0, cfs.MaxLockEnd
	}
	o := t.ref(lockKey{i, l.Kind, l.Owner}, true)
	defer t.unref(o)
	if l.Type != cfs.LockNone {
		t.noteUser(ctx, o)
	}
	wait = wait && l.Type != cfs.LockNone
	for waiting := false; ; waiting = true {
		err := t.attempt(ctx, o, l)
		if !wait || cfs.KindOf(err) != cfs.Locked {
			return err
		}
		if !waiting {
			defer t.countWaiter(o.file)()
		}
		if _, locked := t.held(o); len(locked) > 0 && l.Kind == cfs.LockFlock {
			none := l
			none.Type = cfs.LockNone
			if err := t.attempt(ctx, o, none); err != nil {
				return err
			}
			continue
		}
		if l.Kind == cfs.LockPosix {
			// If the file has no room for another lock, the wait only goes without deadlock detection.
			if err := t.leavePools(ctx, 0, l.Kind, l.Owner); err != nil && cfs.KindOf(err) != cfs.TooManyLocks {
				return err
			}
		}
		// The leader finds deadlocks, and wakes waiters, only among the locks that it knows.
		if err := t.giveUp(ctx, func() []*lockedFile { return []*lockedFile{o.file} }); err != nil {
			return err
		}
		if err := t.await(ctx, i, l); err != nil {
			return err
		}
	}
}

// Release removes all locks of an owner. It continues in the background if ctx ends.
func (t *Table) Release(ctx context.Context, i cfs.Ino, kind cfs.LockKind, owner uint64) error {
	o := t.ref(lockKey{i, kind, owner}, false)
	if o == nil {
		return nil
	}
	if err := t.ctx.Err(); err != nil {
		t.unref(o)
		return cfs.E("unlock", cfs.Closed, err)
	}
	answer := make(chan error, 1)
	t.cfg.Go(func() { // a killed process does not wait, but must lose its locks
		defer t.unref(o)
		// The locks protect dirty data until full devices have room for it.
		answer <- session.RetryWhileFull(func() error {
			return t.attempt(t.ctx, o, cfs.Lock{Kind: kind, Owner: owner, End: cfs.MaxLockEnd})
		})
	})
	select {
	case err := <-answer:
		if k := cfs.KindOf(err); k == cfs.NoSession || k == cfs.Stale { // the locks are gone
			return nil
		}
		return err
	case <-ctx.Done():
		return ctxsync.Error(ctx, "unlock")
	}
}

// Reclaim takes over a lock from an earlier session; see client.Client.ReclaimLock.
func (t *Table) Reclaim(ctx context.Context, i cfs.Ino, l cfs.Lock) error {
	if l.Kind == cfs.LockFlock {
		l.Start, l.End = 0, cfs.MaxLockEnd
	}
	o := t.ref(lockKey{i, l.Kind, l.Owner}, true)
	t.noteUser(ctx, o)
	if err := o.serial.Lock(ctx); err != nil {
		t.unref(o)
		return err
	}
	done := make(chan error, 1)
	t.cfg.Go(func() {
		defer t.unref(o)
		defer o.serial.Unlock()
		done <- t.send(o, ops.LockTakeover(i, l))
	})
	select {
	case err := <-done:
		return err
	case <-ctx.Done():
		return ctxsync.Error(ctx, "reclaim lock")
	}
}

// Get returns a lock that conflicts with l; see client.Client.GetLock.
func (t *Table) Get(ctx context.Context, i cfs.Ino, l cfs.Lock) (cfs.Lock, error) {
	if l.Type == cfs.LockWrite { // The pool's lock would block its own member.
		if err := t.leavePools(ctx, i, l.Kind, l.Owner); err != nil {
			return cfs.Lock{}, err
		}
	}
	found, err := t.find(ctx, i, l)
	if found.Session == t.cfg.Session().ID {
		t.namePID(i, &found)
	}
	return found, err
}

func (t *Table) find(ctx context.Context, i cfs.Ino, l cfs.Lock) (cfs.Lock, error) {
	if l.Kind == cfs.LockFlock {
		l.Start, l.End = 0, cfs.MaxLockEnd
	}
	s := t.cfg.Session()
	if found, certain := t.findLocal(s.ID, i, &l); certain {
		return found, nil
	}
	a, err := t.cfg.Query(ctx, &cfs.Query{Kind: cfs.QueryLock, Ino: i, Session: s.ID, Lock: l})
	if err != nil {
		return cfs.Lock{}, err
	}
	if a.Lock.Session != s.ID {
		a.Lock.PID = 0
	}
	// The leader does not see the locks under this session's lease.
	if own, _ := t.findLocal(s.ID, i, &l); own.Type != cfs.LockNone && (a.Lock.Type == cfs.LockNone || own.Start < a.Lock.Start) {
		return own, nil
	}
	return a.Lock, nil
}

// attempt tries once. If ctx ends, the command still completes and its lock is then undone.
func (t *Table) attempt(ctx context.Context, o *lockOwner, l cfs.Lock) error {
	if err := t.cfg.Flush(ctx, o.ino); err != nil {
		return err
	}
	if err := o.serial.Lock(ctx); err != nil {
		return err
	}
	if err := t.ctx.Err(); err != nil {
		o.serial.Unlock()
		return cfs.E("lock", cfs.Closed, err)
	}
	t.ref(o.lockKey, true)
	answer := make(chan error)
	t.cfg.Go(func() {
		defer t.unref(o)
		defer o.serial.Unlock()
		_, before := t.held(o)
		err := t.apply(o, l)
		select {
		case answer <- err:
		case <-ctx.Done():
			if err == nil && l.Type != cfs.LockNone { // an unlock is not undone
				t.undo(o, l, before)
			}
		}
	})
	select {
	case err := <-answer:
		return err
	case <-ctx.Done():
		return ctxsync.Error(ctx, "lock")
	}
}

// undo restores the ranges of a canceled request. A downgrade stays if another owner has shared the
// range since.
func (t *Table) undo(o *lockOwner, l cfs.Lock, before lockedRanges) {
	for _, r := range before.within(l.Start, l.End) {
		if r.Type == l.Type {
			continue
		}
		was := l
		was.Start, was.End, was.Type = r.Start, r.End, r.Type // The cluster ignores Flock for a part.
		if err := t.apply(o, was); err != nil && cfs.KindOf(err) != cfs.Locked {
			t.cfg.Logger.Warn("failed to undo a canceled lock request; the lock is released when its owner closes the file", "ino", uint64(o.ino), "err", err)
		}
	}
}

func (t *Table) apply(o *lockOwner, l cfs.Lock) error {
	return t.send(o, cfs.Op{Kind: cfs.OpLock, Ino: o.ino, Lock: l})
}

// send grants a lock operation or commits it, and records its result. The caller holds o.serial.
func (t *Table) send(o *lockOwner, op cfs.Op) error {
	for {
		s := t.cfg.Session()
		if err := t.settleBroken(s, o); err != nil {
			return err
		}
		t.dissolveExpiredPool(s, o.file)
		in, locked := t.held(o)
		switch {
		case t.takeFlag(&o.lost):
			return cfs.Errorf("lock", cfs.NoSession, "another client took this owner's locks while this one was cut off")
		case len(locked) > 0 && in != s.ID:
			t.clear(o)
			return cfs.Errorf("lock", cfs.NoSession, "this owner's locks were lost when session %d expired", in)
		case len(locked) == 0 && op.Lock.Type == cfs.LockNone:
			return nil
		}
		switch decided, err := t.route(s, o, op); {
		case !decided:
		case t.isUnsettled(o): // Its locks were broken meanwhile.
		case errors.Is(err, cfs.NoLease) && !ops.IsLockTakeover(&op):
			// The next round returns that lease.
		case errors.Is(err, cfs.NoSession) && t.cfg.Session() != s: // Any effect has ended with it.
		default:
			if t.cfg.Session() != s {
				t.cfg.Lost(s)
			}
			return err
		}
	}
}

// request is one round of send.
func (t *Table) request(s *session.Session, o *lockOwner, op cfs.Op) error {
	keep, decided, err := t.begin(s, o, &op)
	if decided {
		return err
	}
	if keep {
		op.Flags = cfs.LockKeep
	}
	t.publishBefore(o, &op.Lock)
	res, err := t.cfg.Submit(t.ctx, s, op)
	t.end(s, o, &op, res, err)
	return err
}

// isUnknown reports whether a command that has failed with err may still have taken effect.
func isUnknown(err error) bool {
	k := cfs.KindOf(err)
	return k == cfs.Timeout || k == cfs.Closed || k == cfs.Canceled || k == cfs.Unavailable
}

// end records the outcome of a request that begin has admitted.
func (t *Table) end(s *session.Session, o *lockOwner, op *cfs.Op, res []cfs.Result, err error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	o.inFlight = false
	// A retry can return the saved reply of a request whose lock has been broken since.
	if !o.unsettled && (err == nil || isUnknown(err) && op.Lock.Type != cfs.LockNone) {
		t.recordLocked(o, s, &op.Lock)
		// After an unknown outcome, a member may have no lock of its own, and still needs the pool's.
		o.setPooledLocked(o.pooled && err != nil)
	} else {
		t.publishLocked(o, o.locked)
	}
	f, keep := o.file, op.Flags&cfs.LockKeep != 0
	f.doubtful = f.doubtful || isUnknown(err)
	if keep {
		f.endChange()
	} else {
		f.requests--
	}
	switch {
	case keep && o.unsettled:
		f.session, f.owed = s.ID, true
	case keep && err == nil && res[0].Session == s.ID:
		f.session, f.lease, f.used = s.ID, f.strongest(s.ID), time.Now()
	case keep && isUnknown(err), errors.Is(err, cfs.NoLease) && !ops.IsLockTakeover(op):
		f.session, f.owed = s.ID, true
	case keep: // A request for a lease runs alone, so the next ones do not ask.
		t.leases.contested[f.ino] = time.Now()
	}
	t.leases.settle(f)
}
