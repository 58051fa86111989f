package raftmeta

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/raftmeta/fsm"
	"github.com/claudefs/claudefs/raftmeta/internal/tenants"
	"github.com/claudefs/claudefs/wire"
	"github.com/claudefs/claudefs/wire/wirepb"
)

const (
	// maxLockWaits bounds the waits for locks at a leader.
	maxLockWaits = 4096
	// lockWaitTime is how long a wait is kept without news: the client asks again, so
	// that what a leader knows of waits that are over goes by itself.
	lockWaitTime = time.Second
	// maxDeadlockOwners bounds the owners that a search for a circle of waits visits.
	maxDeadlockOwners = 64
	// maxWoken bounds the waiters for the same exclusive lock that one change wakes. Only one can
	// get it, and its unlock wakes the next. If none takes it, the others ask after lockWaitTime.
	maxWoken = 4
)

// lockWaits are the waits for locks at this leader. They are soft state: a client
// that waits asks again when its wait ends, at this leader or another.
//
// A wait is entered before the state is looked at, and whoever applies a change of
// locks wakes the waits of the inode after it is in the state: no change goes
// unnoticed. Waits are judged one at a time (turn), so that of those that together
// close a circle the last sees the others.
type lockWaits struct {
	keep time.Duration // lockWaitTime, but in tests
	turn chan struct{} // room for one: whoever judges a wait

	// mu guards the maps. The loop takes it, so it is held for moments only; nothing
	// is taken under it.
	mu     sync.Mutex
	count  int
	inodes map[cfs.Ino]map[wantedLock][]*lockWait // the oldest first
	owners map[lockOwner][]*lockWait              // of fcntl locks
}

// lockOwner is who waits for a lock, or has one.
type lockOwner struct {
	session cfs.SessionID
	owner   uint64
}

func ownerOf(l *cfs.Lock) lockOwner { return lockOwner{l.Session, l.Owner} }

// lockWait is one wait: a lock that its session would have.
type lockWait struct {
	ino  cfs.Ino
	lock cfs.Lock
	wake chan struct{} // room for one
}

// wantedLock is a lock without its owner.
type wantedLock cfs.Lock

func (e *lockWait) wanted() wantedLock {
	return wantedLock{Kind: e.lock.Kind, Type: e.lock.Type, Start: e.lock.Start, End: e.lock.End, Flock: e.lock.Flock}
}

func newLockWaits() *lockWaits {
	return &lockWaits{keep: lockWaitTime, turn: make(chan struct{}, 1), inodes: map[cfs.Ino]map[wantedLock][]*lockWait{}, owners: map[lockOwner][]*lockWait{}}
}

// enter adds a wait; false when there are too many.
func (w *lockWaits) enter(e *lockWait) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.count >= maxLockWaits {
		return false
	}
	w.count++
	if w.inodes[e.ino] == nil {
		w.inodes[e.ino] = map[wantedLock][]*lockWait{}
	}
	w.inodes[e.ino][e.wanted()] = append(w.inodes[e.ino][e.wanted()], e)
	if e.lock.Kind == cfs.LockPosix {
		o := ownerOf(&e.lock)
		w.owners[o] = append(w.owners[o], e)
	}
	return true
}

// leave removes a wait.
func (w *lockWaits) leave(e *lockWait) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.count--
	if leaveFrom(w.inodes[e.ino], e.wanted(), e); len(w.inodes[e.ino]) == 0 {
		delete(w.inodes, e.ino)
	}
	leaveFrom(w.owners, ownerOf(&e.lock), e)
}

func leaveFrom[K comparable](m map[K][]*lockWait, k K, e *lockWait) {
	if i := slices.Index(m[k], e); i >= 0 {
		m[k] = slices.Delete(m[k], i, i+1)
	}
	if len(m[k]) == 0 {
		delete(m, k)
	}
}

// changed wakes the waiters for locks of the inodes, or of all inodes if sessions have ended.
func (w *lockWaits) changed(inodes []cfs.Ino, all bool) {
	if len(inodes) == 0 && !all {
		return
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.count == 0 {
		return
	}
	wake := func(queues map[wantedLock][]*lockWait) {
		for wanted, queue := range queues {
			if wanted.Type == cfs.LockWrite {
				queue = queue[:min(len(queue), maxWoken)]
			}
			for _, e := range queue {
				select {
				case e.wake <- struct{}{}:
				default:
				}
			}
		}
	}
	if all {
		for _, set := range w.inodes {
			wake(set)
		}
		return
	}
	for _, i := range inodes {
		wake(w.inodes[i])
	}
}

// any reports whether a request waits for a lock of an inode.
func (w *lockWaits) any(i cfs.Ino) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return len(w.inodes[i]) > 0
}

// of are the waits of an owner of fcntl locks.
func (w *lockWaits) of(o lockOwner) []*lockWait {
	w.mu.Lock()
	defer w.mu.Unlock()
	return slices.Clone(w.owners[o])
}

// judge says what becomes of a wait that has been entered: nil, the lock may be free;
// Locked, it has to wait; Deadlock, it would wait for itself.
func (w *lockWaits) judge(v fsm.Reader, e *lockWait) error {
	const op = "wait for lock"
	against, kind, err := fsm.LocksAgainst(v, e.ino, e.lock)
	switch {
	case err != nil:
		return cfs.E(op, cfs.KindOf(err), err)
	case kind != cfs.KindOK:
		return cfs.E(op, kind, nil)
	case len(against) == 0:
		return nil
	case e.lock.Kind != cfs.LockPosix:
		return cfs.E(op, cfs.Locked, nil)
	}
	me := ownerOf(&e.lock)
	seen := map[lockOwner]bool{}
	var next []lockOwner
	follow := func(locks []cfs.Lock) (circle bool) {
		for i := range locks {
			o := ownerOf(&locks[i])
			if o == me {
				return true
			}
			if !seen[o] && len(seen) < maxDeadlockOwners {
				seen[o] = true
				next = append(next, o)
			}
		}
		return false
	}
	follow(against) // its own locks are not in its way
	for len(next) > 0 {
		o := next[0]
		next = next[1:]
		for _, other := range w.of(o) {
			// One that waits for nothing any more is about to have its lock. A session
			// or inode that is gone waits for nothing either.
			theirs, _, err := fsm.LocksAgainst(v, other.ino, other.lock)
			if err != nil {
				return cfs.E(op, cfs.KindOf(err), err)
			}
			if follow(theirs) {
				return cfs.E(op, cfs.Deadlock, nil)
			}
		}
	}
	return cfs.E(op, cfs.Locked, nil)
}

// serveWaitLock waits until a lock may be free (no error), or for lockWaitTime (Locked).
func (n *Node) serveWaitLock(ctx context.Context, r *wire.Request) (wire.Response, error) {
	var m wirepb.WaitLock
	if err := r.Decode(&m); err != nil {
		return wire.Response{}, err
	}
	lock, err := wire.LockFromPB(m.Lock)
	if err != nil {
		return wire.Response{}, err
	}
	lock.Session = cfs.SessionID(m.Session)
	ls := n.leading.Load()
	if ls == nil {
		return wire.Response{}, n.notLeader("wait for lock")
	}
	if _, err := ls.keys.Check(lock.Session, r.Peer); err != nil {
		return wire.Response{}, err
	}
	if err := confine(n, r.Peer, (*tenants.Gate).WaitLock, &m); err != nil {
		return wire.Response{}, err
	}
	if err := ls.sessions.breakLocks(ctx, lock.Session, cfs.Ino(m.Ino), lock); err != nil {
		return wire.Response{}, err
	}
	e := &lockWait{ino: cfs.Ino(m.Ino), lock: lock, wake: make(chan struct{}, 1)}
	if err = ls.waitLock(ctx, e); errors.Is(err, cfs.Closed) {
		err = n.unavailable("wait for lock")
	}
	return wire.Response{Body: &wirepb.Empty{}}, err
}

// waitLock returns nil when the lock may be free, or cfs.Locked after the poll timeout.
func (ls *leaderState) waitLock(ctx context.Context, e *lockWait) error {
	const op = "wait for lock"
	timer := time.NewTimer(ls.waits.keep)
	defer timer.Stop()
	var last error
	for {
		registered, err := ls.registerLockWait(ctx, e)
		if !registered {
			return err
		}
		last = err
		select {
		case <-e.wake:
			ls.waits.leave(e)
			continue
		case <-timer.C:
		case <-ls.ended:
			last = ls.host.NotLeader(op)
		case <-ctx.Done():
			last = cfs.E(op, cfs.ContextKind(ctx.Err()), ctx.Err())
		}
		ls.waits.leave(e)
		return last
	}
}

// registerLockWait registers a waiter, and checks the current state for conflicts and deadlocks.
// The waiter stays registered only if the error is cfs.Locked.
func (ls *leaderState) registerLockWait(ctx context.Context, e *lockWait) (registered bool, err error) {
	const op = "wait for lock"
	if err := ls.host.Confirm(ctx, op); err != nil {
		return false, err
	}
	select {
	case ls.waits.turn <- struct{}{}:
	case <-ctx.Done():
		return false, cfs.E(op, cfs.ContextKind(ctx.Err()), ctx.Err())
	}
	defer func() { <-ls.waits.turn }()
	if !ls.waits.enter(e) {
		return false, cfs.Errorf(op, cfs.Overloaded, "%d requests are already waiting for locks", maxLockWaits)
	}
	var verdict error
	err = ls.host.View(func(r fsm.Reader) error {
		if verdict = ls.waits.judge(r, e); verdict == nil {
			verdict = ls.lockLeases.judge(r, e.ino, e.lock)
		}
		return nil
	})
	err = cmp.Or(err, verdict)
	if cfs.KindOf(err) == cfs.Locked {
		return true, err
	}
	ls.waits.leave(e)
	return false, err
}
