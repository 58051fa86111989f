package client

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client/internal/ctxsync"
	"github.com/claudefs/claudefs/client/internal/session"
)

const (
	// maxLockWaits bounds the waits for locks that the leader keeps for this client: a
	// connection takes 128 requests at a time, and commands must never stand behind
	// waits. Whoever waits beyond it asks from time to time.
	maxLockWaits = 32
	// lockPause is between two attempts while the leader cannot say when to try again.
	lockPause = 100 * time.Millisecond
	// maxLockPause is the same for who has waited long.
	maxLockPause = time.Second
)

// lockKey names an owner of locks of one family on an inode.
type lockKey struct {
	ino   cfs.Ino
	kind  cfs.LockKind
	owner uint64
}

// lockTable is the owners that have locks, or are about to. It holds what the cluster
// has bounded (fsm.MaxLocks).
type lockTable struct {
	mu     sync.Mutex
	owners map[lockKey]*lockOwner
	waits  chan struct{} // waits at the leader
	wanted atomic.Int32  // of so many who wait
}

// lockOwner is an owner's part of the table. Its commands go one at a time (turn), so
// that one that was given up is done with before the next.
type lockOwner struct {
	lockKey
	turn ctxsync.Mutex

	// Guarded by lockTable.mu.
	refs    int
	session *session.Session // that has the locks
	locked  lockedRanges
}

func newLockTable() lockTable {
	return lockTable{owners: map[lockKey]*lockOwner{}, waits: make(chan struct{}, maxLockWaits)}
}

// use finds an owner, or with make makes one; each use ends with leave.
func (t *lockTable) use(k lockKey, make bool) *lockOwner {
	t.mu.Lock()
	defer t.mu.Unlock()
	o := t.owners[k]
	if o == nil {
		if !make {
			return nil
		}
		o = &lockOwner{lockKey: k, turn: ctxsync.NewMutex()}
		t.owners[k] = o
	}
	o.refs++
	return o
}

func (t *lockTable) leave(o *lockOwner) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if o.refs--; o.refs == 0 && len(o.locked) == 0 {
		delete(t.owners, o.lockKey)
	}
}

// has is what an owner may have locked, in a session that may not be there any more.
func (t *lockTable) has(o *lockOwner) (in *session.Session, locked lockedRanges) {
	t.mu.Lock()
	defer t.mu.Unlock()
	return o.session, o.locked
}

// note records that a lock was set, or may have been.
func (t *lockTable) note(o *lockOwner, s *session.Session, l *cfs.Lock) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if len(o.locked) == 0 {
		o.session = s
	}
	o.locked = o.locked.with(l)
}

func (t *lockTable) forget(o *lockOwner) {
	t.mu.Lock()
	defer t.mu.Unlock()
	o.locked = nil
}

// lostWith are the inodes on which owners have lost locks with a session.
func (t *lockTable) lostWith(s *session.Session) (inodes []cfs.Ino) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for k, o := range t.owners {
		if len(o.locked) > 0 && o.session == s {
			inodes = append(inodes, k.ino)
		}
	}
	return inodes
}

// SetLock sets a lock of l.Owner on an inode, or with LockNone unlocks. What is written
// to the inode is committed before, and what is known of it is as new as the lock: who
// gets a lock sees what its last holder wrote. Another's lock in the way is cfs.Locked;
// with wait it is waited for, until ctx ends, or cfs.Deadlock if that would be never.
// When ctx ends nothing is locked that was not, nor is it later.
//
// A waiting lock of flock(2) gives up the owner's own first, as Linux has it: two who
// would both upgrade do not wait for each other.
//
// An owner whose locks went with the session is told so once, by cfs.NoSession (EIO).
//
// Locks in a snapshot are always granted, because they have no change to exclude.
func (c *Client) SetLock(ctx context.Context, i cfs.Ino, l cfs.Lock, wait bool) error {
	if i.IsSnapshot() {
		return nil
	}
	if l.Kind == cfs.LockFlock {
		l.Start, l.End = 0, cfs.MaxLockEnd
	}
	o := c.locks.use(lockKey{i, l.Kind, l.Owner}, true)
	defer c.locks.leave(o)
	wait = wait && l.Type != cfs.LockNone
	for {
		err := c.lockOnce(ctx, o, l)
		if !wait || cfs.KindOf(err) != cfs.Locked {
			return err
		}
		if _, locked := c.locks.has(o); len(locked) > 0 && l.Kind == cfs.LockFlock {
			none := l
			none.Type = cfs.LockNone
			if err := c.lockOnce(ctx, o, none); err != nil {
				return err
			}
			continue
		}
		if err := c.awaitLock(ctx, i, l); err != nil {
			return err
		}
	}
}

// ReleaseOwner removes all locks of an owner on an inode; it costs nothing for one
// that has none. It goes on when ctx ends.
func (c *Client) ReleaseOwner(ctx context.Context, i cfs.Ino, kind cfs.LockKind, owner uint64) error {
	o := c.locks.use(lockKey{i, kind, owner}, false)
	if o == nil {
		return nil
	}
	if err := c.ctx.Err(); err != nil {
		c.locks.leave(o)
		return cfs.E("unlock", cfs.Closed, err)
	}
	answer := make(chan error, 1)
	c.wg.Go(func() { // a process that is being killed waits for nothing, and keeps nothing
		defer c.locks.leave(o)
		// The locks protect dirty data until full devices have room for it.
		answer <- session.RetryWhileFull(func() error {
			return c.lockOnce(c.ctx, o, cfs.Lock{Kind: kind, Owner: owner, End: cfs.MaxLockEnd})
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

// GetLock finds a lock that is in the way of l, of type LockNone if there is none. The
// process is told only of this client's own: another machine's numbers mean nothing here.
func (c *Client) GetLock(ctx context.Context, i cfs.Ino, l cfs.Lock) (cfs.Lock, error) {
	if i.IsSnapshot() {
		return cfs.Lock{}, nil
	}
	s := c.sessions.Current()
	a, err := c.ask(ctx, &cfs.Query{Kind: cfs.QueryLock, Ino: i, Session: s.ID, Lock: l})
	if err != nil {
		return cfs.Lock{}, err
	}
	if a.Lock.Session != s.ID {
		a.Lock.PID = 0
	}
	return a.Lock, nil
}

// lockOnce is one attempt. The command goes on when ctx ends, since it may have been
// carried out; what it locked then is as it was before again.
func (c *Client) lockOnce(ctx context.Context, o *lockOwner, l cfs.Lock) error {
	if n := c.find(o.ino); n != nil {
		if err := n.flush(ctx); err != nil {
			return err
		}
	}
	if err := o.turn.Lock(ctx); err != nil {
		return err
	}
	if err := c.ctx.Err(); err != nil {
		o.turn.Unlock()
		return cfs.E("lock", cfs.Closed, err)
	}
	c.locks.use(o.lockKey, true)
	answer := make(chan error)
	c.wg.Go(func() {
		defer c.locks.leave(o)
		defer o.turn.Unlock()
		_, before := c.locks.has(o)
		err := c.carryLock(o, l)
		select {
		case answer <- err:
		case <-ctx.Done():
			if err == nil && l.Type != cfs.LockNone { // what was to be unlocked stays so
				c.undoLock(o, l, before)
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

// undoLock takes back a lock that nobody waits for any more: its bytes are locked as they were before, but that
// one which had been exclusive stays shared where others share it by now.
func (c *Client) undoLock(o *lockOwner, l cfs.Lock, before lockedRanges) {
	for _, r := range before.within(l.Start, l.End) {
		if r.Type == l.Type {
			continue
		}
		was := l
		was.Start, was.End, was.Type = r.Start, r.End, r.Type
		if err := c.carryLock(o, was); err != nil && cfs.KindOf(err) != cfs.Locked {
			c.log.Warn("failed to undo a canceled lock request; the lock is released when its owner closes the file", "ino", uint64(o.ino), "err", err)
		}
	}
}

// carryLock has a lock set or removed, and tells an owner of locks that are lost.
func (c *Client) carryLock(o *lockOwner, l cfs.Lock) error {
	return c.sendLock(o, cfs.Op{Kind: cfs.OpLock, Ino: o.ino, Lock: l})
}

// sendLock commits a lock operation and records its result. The caller has the owner's turn.
func (c *Client) sendLock(o *lockOwner, op cfs.Op) error {
	for l := op.Lock; ; {
		s := c.sessions.Current()
		in, locked := c.locks.has(o)
		switch {
		case len(locked) > 0 && in != s:
			c.locks.forget(o)
			return cfs.Errorf("lock", cfs.NoSession, "this owner's locks were lost when session %d expired", in.ID)
		case len(locked) == 0 && l.Type == cfs.LockNone:
			return nil
		}
		_, _, err := c.doIn(c.ctx, s, cfs.Cred{}, []cfs.Op{op})
		if errors.Is(err, cfs.NoSession) && c.sessions.Current() != s {
			continue // whatever it did has gone with the session
		}
		switch cfs.KindOf(err) {
		case cfs.KindOK:
			c.locks.note(o, s, &l)
		case cfs.Timeout, cfs.Closed, cfs.Canceled, cfs.Unavailable:
			if l.Type != cfs.LockNone {
				c.locks.note(o, s, &l) // it may have been carried out
			}
		}
		if c.sessions.Current() != s {
			c.locksLost(s)
		}
		return err
	}
}

// awaitLock returns when a lock may be free. While all places at the leader are taken those who wait have them in turns:
// the leader finds who wait for each other, of those who have one.
func (c *Client) awaitLock(ctx context.Context, i cfs.Ino, l cfs.Lock) error {
	c.locks.wanted.Add(1)
	defer c.locks.wanted.Add(-1)
	for pause := lockPause; ; pause = min(2*pause, maxLockPause) {
		if locked, err := c.takePlace(ctx, i, l); !locked {
			return err
		}
		if int(c.locks.wanted.Load()) <= cap(c.locks.waits) {
			continue
		}
		if err := c.pauseLock(ctx, pause); err != nil {
			return err
		}
		found, err := c.GetLock(ctx, i, l)
		if err != nil || found.Type == cfs.LockNone {
			return err
		}
	}
}

// takePlace waits at the leader if there is a place.
func (c *Client) takePlace(ctx context.Context, i cfs.Ino, l cfs.Lock) (locked bool, err error) {
	select {
	case c.locks.waits <- struct{}{}:
		defer func() { <-c.locks.waits }()
		return c.waitAtLeader(ctx, i, l)
	default:
		return true, nil
	}
}

func (c *Client) pauseLock(ctx context.Context, d time.Duration) error {
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-ctx.Done():
		return ctxsync.Error(ctx, "lock")
	case <-c.ctx.Done():
		return cfs.E("lock", cfs.Closed, nil)
	case <-timer.C:
		return nil
	}
}

// waitAtLeader waits there until a lock may be free, or for about a second: then it is still locked.
func (c *Client) waitAtLeader(ctx context.Context, i cfs.Ino, l cfs.Lock) (locked bool, err error) {
	err = c.sessions.WaitLock(ctx, i, l)
	if ctx.Err() != nil {
		return false, ctxsync.Error(ctx, "lock")
	}
	switch cfs.KindOf(err) {
	case cfs.KindOK, cfs.NoSession: // the next attempt says what is to be done about a session
		return false, nil
	case cfs.Locked:
		return true, nil
	case cfs.Deadlock, cfs.Stale, cfs.Invalid, cfs.BadRequest, cfs.Unsupported, cfs.WrongCluster:
		return false, err
	}
	return false, c.pauseLock(ctx, lockPause) // the next attempt finds the leader
}
