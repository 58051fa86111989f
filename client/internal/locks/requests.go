package locks

import (
	"context"
	"errors"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client/internal/ctxsync"
	"github.com/claudefs/claudefs/client/internal/session"
)

// Set sets or removes a lock; see client.Client.SetLock.
func (t *Table) Set(ctx context.Context, i cfs.Ino, l cfs.Lock, wait bool) error {
	if l.Kind == cfs.LockFlock {
		l.Start, l.End = 0, cfs.MaxLockEnd
	}
	o := t.ref(lockKey{i, l.Kind, l.Owner}, true)
	defer t.unref(o)
	wait = wait && l.Type != cfs.LockNone
	for {
		err := t.attempt(ctx, o, l)
		if !wait || cfs.KindOf(err) != cfs.Locked {
			return err
		}
		if _, locked := t.held(o); len(locked) > 0 && l.Kind == cfs.LockFlock {
			none := l
			none.Type = cfs.LockNone
			if err := t.attempt(ctx, o, none); err != nil {
				return err
			}
			continue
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
	if err := o.serial.Lock(ctx); err != nil {
		t.unref(o)
		return err
	}
	done := make(chan error, 1)
	t.cfg.Go(func() {
		defer t.unref(o)
		defer o.serial.Unlock()
		done <- t.send(o, cfs.Op{Kind: cfs.OpLock, Ino: i, Lock: l, Exclusive: true})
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
	s := t.cfg.Session()
	a, err := t.cfg.Query(ctx, &cfs.Query{Kind: cfs.QueryLock, Ino: i, Session: s.ID, Lock: l})
	if err != nil {
		return cfs.Lock{}, err
	}
	if a.Lock.Session != s.ID {
		a.Lock.PID = 0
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
		was.Start, was.End, was.Type = r.Start, r.End, r.Type
		if err := t.apply(o, was); err != nil && cfs.KindOf(err) != cfs.Locked {
			t.cfg.Logger.Warn("failed to undo a canceled lock request; the lock is released when its owner closes the file", "ino", uint64(o.ino), "err", err)
		}
	}
}

func (t *Table) apply(o *lockOwner, l cfs.Lock) error {
	return t.send(o, cfs.Op{Kind: cfs.OpLock, Ino: o.ino, Lock: l})
}

// send commits a lock operation and records its result. The caller holds o.serial.
func (t *Table) send(o *lockOwner, op cfs.Op) error {
	for l := op.Lock; ; {
		s := t.cfg.Session()
		in, locked := t.held(o)
		switch {
		case len(locked) > 0 && in != s.ID:
			t.clear(o)
			return cfs.Errorf("lock", cfs.NoSession, "this owner's locks were lost when session %d expired", in)
		case len(locked) == 0 && l.Type == cfs.LockNone:
			return nil
		}
		t.publishBefore(o, &l)
		err := t.cfg.Submit(t.ctx, s, op)
		if errors.Is(err, cfs.NoSession) && t.cfg.Session() != s {
			t.publishBefore(o, nil)
			continue // any effect has ended with the session
		}
		switch cfs.KindOf(err) {
		case cfs.KindOK:
			t.record(o, s, &l)
		case cfs.Timeout, cfs.Closed, cfs.Canceled, cfs.Unavailable:
			if l.Type != cfs.LockNone {
				t.record(o, s, &l) // the outcome is unknown
			}
		default:
			t.publishBefore(o, nil)
		}
		if t.cfg.Session() != s {
			t.cfg.Lost(s)
		}
		return err
	}
}
