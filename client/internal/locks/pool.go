package locks

import (
	"cmp"
	"context"
	"math"
	"slices"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client/internal/ctxsync"
	"github.com/claudefs/claudefs/client/internal/session"
	"github.com/claudefs/claudefs/internal/ops"
)

// A pool lets any number of owners share one lock in the cluster. If a file has several owners
// here, their shared locks of the whole file are its members. The cluster knows only poolOwner,
// which the table treats like any other owner, and which holds its lock for as long as the pool
// has a member.
//
//	a member that                    does this
//	unlocks the whole file           leaves; the last one unlocks the pool
//	repeats its lock                 stays
//	asks for or about anything else  first takes a lock of its own, and leaves
//	waits for an fcntl lock          does that on every file, so that the leader can find deadlocks
//
// A member keeps its own record, so Break, Save and the Recorder still know each owner. The pool's
// serial guards the set of members, and comes after a member's.

// poolOwner is the owner of a pool's lock. The kernel's owners are random numbers.
const poolOwner = math.MaxUint64

// EnablePools lets owners share locks in the cluster. A successor can then reclaim any shared lock
// of a whole file that has a pool, so it must have a record of the owners, as a mount has.
func (t *Table) EnablePools() { t.pools.Store(true) }

// IsPool reports whether the lock stands for those of other owners, which are broken with it.
func (b Broken) IsPool() bool { return b.Owner == poolOwner }

func isPoolable(l *cfs.Lock) bool { return l.Type == cfs.LockRead && l.CoversFile() && !l.Flock }

func (k lockKey) pool() lockKey { return lockKey{k.ino, k.kind, poolOwner} }

// poolStep is what a request does with regard to the pool.
type poolStep uint8

const (
	bypassPool poolStep = iota
	joinPool
	leavePool
	takeOwnLock
)

func (t *Table) poolStep(o *lockOwner, op *cfs.Op) poolStep {
	t.mu.Lock()
	defer t.mu.Unlock()
	l := &op.Lock
	// A single reader keeps its own lock, which it can upgrade with one command.
	hasCompany := len(o.file.owners) > 1 || ops.IsLockTakeover(op)
	mayJoin := t.pools.Load() && hasCompany && o.owner != poolOwner && len(o.locked) == 0
	switch {
	case isPoolable(l) && (o.pooled || mayJoin):
		return joinPool
	case !o.pooled:
		return bypassPool
	case l.Type == cfs.LockNone && l.CoversFile():
		return leavePool
	}
	return takeOwnLock
}

// route is one round of send. It reports whether the request is decided.
func (t *Table) route(s *session.Session, o *lockOwner, op cfs.Op) (decided bool, err error) {
	switch t.poolStep(o, &op) {
	case joinPool:
		joined, err := t.join(s, o, op)
		// The owner's lock in the earlier session may be one of its own.
		if hadNoPool := ops.IsLockTakeover(&op) && cfs.KindOf(err) == cfs.NoLease; !hadNoPool {
			return joined || err != nil, err
		}
	case leavePool:
		return t.leave(s, o)
	case takeOwnLock:
		err := t.takeOwnLock(s, o)
		return err != nil, err
	}
	return true, t.request(s, o, op)
}

// withPool calls fn with the pool's serial. Afterwards it unlocks a pool that has no member.
func (t *Table) withPool(o *lockOwner, fn func(pool *lockOwner) error) error {
	pool := t.ref(o.pool(), true)
	defer t.unref(pool)
	if err := pool.serial.Lock(t.ctx); err != nil {
		return err
	}
	defer pool.serial.Unlock()
	err := fn(pool)
	if unlockErr := t.unlockIfUnused(pool, nil); unlockErr != nil && t.ctx.Err() == nil {
		t.cfg.Logger.Warn("failed to release a shared lock that has no owner left", "ino", uint64(o.ino), "err", unlockErr)
	}
	return err
}

// unlockIfUnused unlocks a pool that has no member, apart from one that is leaving.
func (t *Table) unlockIfUnused(pool, leaving *lockOwner) error {
	t.mu.Lock()
	members := len(pool.file.members)
	if leaving != nil && leaving.pooled {
		members--
	}
	t.mu.Unlock()
	if members > 0 {
		return nil
	}
	err := t.apply(pool, cfs.Lock{Kind: pool.kind, Owner: poolOwner, End: cfs.MaxLockEnd})
	if cfs.KindOf(err) == cfs.Stale { // The lock has gone with the file.
		t.clear(pool)
		return nil
	}
	return err
}

// join gives an owner a shared lock through the pool. It reports false, without an error, if the
// pool's lock was lost meanwhile.
func (t *Table) join(s *session.Session, o *lockOwner, op cfs.Op) (joined bool, err error) {
	// As under a lease, no request is needed while the client is known to be in contact.
	inContact := t.cfg.Grantable(o.ino) != cfs.LockNone
	err = t.withPool(o, func(pool *lockOwner) (err error) {
		t.mu.Lock()
		// It is a member from now on, so that a Break during the request reaches it.
		o.setPooledLocked(true)
		isHeld := len(pool.locked) > 0 && pool.session == s.ID
		t.mu.Unlock()
		// The earlier session's lock is gone once the first member has taken it over.
		if !isHeld || !inContact && !ops.IsLockTakeover(&op) {
			forPool := op
			forPool.Lock.Owner = poolOwner
			err = t.send(pool, forPool)
		}
		t.mu.Lock()
		defer t.mu.Unlock()
		joined = err == nil && o.pooled && len(pool.locked) > 0 && pool.session == s.ID
		if joined {
			t.recordLocked(o, s, &op.Lock)
		}
		o.setPooledLocked(o.pooled && len(o.locked) > 0)
		return err
	})
	return joined, err
}

// leave unlocks a member. It reports false if the member has lost its lock meanwhile, which the
// next round of send reports.
func (t *Table) leave(s *session.Session, o *lockOwner) (decided bool, err error) {
	err = t.withPool(o, func(pool *lockOwner) error {
		t.publishBefore(o, &cfs.Lock{Kind: o.kind, End: cfs.MaxLockEnd})
		// The last member stays if the command fails, so that its next attempt sends it again.
		err := t.unlockIfUnused(pool, o)
		t.mu.Lock()
		defer t.mu.Unlock()
		decided = o.pooled && o.session == s.ID
		if decided && err == nil {
			o.locked = nil
			o.setPooledLocked(false)
		}
		t.publishLocked(o, o.locked)
		return err
	})
	return decided || err != nil, err
}

// takeOwnLock moves a member's lock out of the pool, which holds it until then.
func (t *Table) takeOwnLock(s *session.Session, o *lockOwner) error {
	return t.withPool(o, func(*lockOwner) error {
		t.mu.Lock()
		// A Break may have come first. The next round of send reports it.
		if !o.pooled {
			t.mu.Unlock()
			return nil
		}
		own := o.locked[0]
		t.mu.Unlock()
		return t.request(s, o, cfs.Op{Kind: cfs.OpLock, Ino: o.ino, Lock: own})
	})
}

// setPooledLocked makes an owner a member of its file's pool, or ends that.
func (o *lockOwner) setPooledLocked(pooled bool) {
	from, to := o.file.members, o.file.owners
	if pooled {
		from, to = to, from
	}
	delete(from, o.owner)
	to[o.owner], o.pooled = o, pooled
}

// dissolveExpiredPool ends a pool whose session has expired. Each member then learns of the loss as
// any other owner does, and no new member gets that error.
func (t *Table) dissolveExpiredPool(s *session.Session, f *lockedFile) {
	t.mu.Lock()
	defer t.mu.Unlock()
	pool := f.owners[poolOwner]
	if pool == nil || len(pool.locked) == 0 || pool.session == s.ID {
		return
	}
	for _, o := range f.members {
		o.setPooledLocked(false)
	}
	pool.locked = nil
	t.dropIfUnusedLocked(pool)
}

// leavePools gives an owner its own locks in place of those that it has in pools, on one file or on
// all if i is 0.
func (t *Table) leavePools(ctx context.Context, i cfs.Ino, kind cfs.LockKind, owner uint64) error {
	var pooled []*lockOwner
	t.mu.Lock()
	add := func(f *lockedFile) {
		if f != nil && f.kind == kind && f.members[owner] != nil {
			f.members[owner].refs++
			pooled = append(pooled, f.members[owner])
		}
	}
	if i != 0 {
		add(t.leases.files[fileKey{i, kind}])
	} else {
		for _, f := range t.leases.files {
			add(f)
		}
	}
	t.mu.Unlock()
	if len(pooled) == 0 {
		return nil
	}
	slices.SortFunc(pooled, func(a, b *lockOwner) int { return cmp.Compare(a.ino, b.ino) })
	done := make(chan error, 1)
	t.cfg.Go(func() { // A command is never canceled, or its outcome would be unknown.
		var failure error
		for _, o := range pooled {
			failure = cmp.Or(failure, t.moveOut(o))
			t.unref(o)
		}
		done <- failure
	})
	select {
	case err := <-done:
		return err
	case <-ctx.Done():
		return ctxsync.Error(ctx, "lock")
	}
}

// moveOut is takeOwnLock outside a request. It leaves a loss for the owner's next request to
// report.
func (t *Table) moveOut(o *lockOwner) error {
	if err := o.serial.Lock(t.ctx); err != nil {
		return err
	}
	defer o.serial.Unlock()
	for {
		s := t.cfg.Session()
		t.dissolveExpiredPool(s, o.file)
		err := t.takeOwnLock(s, o)
		// The next round returns that lease, or dissolves the pool.
		isRetryable := cfs.KindOf(err) == cfs.NoLease || cfs.KindOf(err) == cfs.NoSession && t.cfg.Session() != s
		if !isRetryable {
			return err
		}
	}
}

// namePID gives a pool's lock the process ID of one of its members.
func (t *Table) namePID(i cfs.Ino, l *cfs.Lock) {
	t.mu.Lock()
	defer t.mu.Unlock()
	f := t.leases.files[fileKey{i, l.Kind}]
	if f == nil || l.Owner != poolOwner {
		return
	}
	for _, o := range f.members {
		if len(o.locked) > 0 && o.owner <= l.Owner {
			l.Owner, l.PID = o.owner, o.locked[0].PID
		}
	}
}
