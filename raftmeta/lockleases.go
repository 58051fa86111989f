package raftmeta

import (
	"context"
	"slices"
	"sync"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/ops"
	"github.com/claudefs/claudefs/raftmeta/fsm"
	"github.com/claudefs/claudefs/raftmeta/internal/control"
	"github.com/claudefs/claudefs/raftmeta/lease"
)

// lockLeases recalls the lock leases (see cfs.LockKeep) that conflict with a request. The state
// machine refuses a request that meets one, so exactness does not depend on this leader's memory.
type lockLeases struct {
	log      control.Log
	leases   *leases
	sessions *sessionKeeper
	waits    *lockWaits

	mu sync.Mutex
	// contested counts the requests that have met a lease on an inode. No lease is granted
	// meanwhile, or a stream of readers could starve a writer.
	contested map[cfs.Ino]int
}

// requestsLock reports whether an operation may conflict with others' locks. A reclaim is left out,
// because it needs the old session.
func requestsLock(op cfs.Op) bool {
	return op.Kind == cfs.OpLock && op.Lock.Type != cfs.LockNone && !ops.IsLockTakeover(&op) && op.Flags&(cfs.LockUnderLease|cfs.LockReturn) == 0
}

// command proposes a command that requests a lock, after the necessary recalls.
func (ll *lockLeases) command(ctx context.Context, c *cfs.Command, propose func(*cfs.Command) (*cfs.Reply, error)) (*cfs.Reply, error) {
	var met []cfs.Ino
	defer func() { ll.countContest(met, -1) }()
	for op := &c.Ops[slices.IndexFunc(c.Ops, requestsLock)]; ; {
		silent, err := ll.recall(ctx, c.Session, op.Ino, op.Lock, &met)
		if err != nil {
			return nil, err
		}
		if silent {
			op.Flags |= cfs.LockNoRecall
		}
		if ll.isContested(op.Ino) {
			op.Flags &^= cfs.LockKeep
		}
		reply, err := propose(c)
		if err != nil || !fsm.NeedsLockRecall(c, reply) {
			return reply, err
		}
		op = &c.Ops[reply.Failed]
	}
}

// query answers a cfs.QueryLock, after the necessary recalls.
func (ll *lockLeases) query(ctx context.Context, q *cfs.Query, read func(context.Context, *cfs.Query) (*cfs.Answer, error)) (*cfs.Answer, error) {
	var met []cfs.Ino
	defer func() { ll.countContest(met, -1) }()
	for {
		silent, err := ll.recall(ctx, q.Session, q.Ino, q.Lock, &met)
		if err != nil {
			return nil, err
		}
		a, err := read(ctx, q)
		if err != nil || a.Kind != cfs.Busy {
			return a, err
		}
		if silent {
			a.Kind = cfs.KindOK
			return a, nil
		}
	}
}

// recall returns when no lease decides whether a session can have a lock, or when a holder turns
// out to be silent. It adds the inode to met if it is contested.
func (ll *lockLeases) recall(ctx context.Context, id cfs.SessionID, i cfs.Ino, want cfs.Lock, met *[]cfs.Ino) (silent bool, err error) {
	l, w := ll.leases, &lease.Wait{Background: true}
	want.Session = id
	for round := 0; ; round++ {
		if err := ll.sessions.breakLocks(ctx, id, i, want); err != nil {
			return false, err
		}
		holders, err := control.Read(ll.log, func(r fsm.Reader) ([]cfs.Lock, error) { return decisiveLeases(r, i, want) })
		if err != nil || len(holders) == 0 {
			return false, err
		}
		if round == 0 {
			defer l.cancel(w)
			*met = append(*met, i)
			ll.countContest([]cfs.Ino{i}, 1)
			err = l.settle(ctx) // Sessions are silent until they have found this leader.
		} else {
			err = l.pause(ctx)
		}
		if err != nil {
			return false, err
		}
		l.mu.Lock()
		for _, h := range holders {
			silent = !l.t.RecallLocks(w, h.Session, i, l.now()) || silent
		}
		l.mu.Unlock()
		if silent {
			return true, nil
		}
		// A holder may fall silent meanwhile.
		soon, cancel := context.WithTimeout(ctx, l.n.cfg.LeaseTime/4)
		err = l.wait(soon, id, w, func() bool { return !w.Waiting() })
		if cancel(); err != nil && (cfs.KindOf(err) != cfs.Timeout || ctx.Err() != nil) {
			return false, err
		}
	}
}

// decisiveLeases returns the leases that conflict with a lock, unless another lock does anyway.
func decisiveLeases(r fsm.Reader, i cfs.Ino, want cfs.Lock) ([]cfs.Lock, error) {
	leases, err := fsm.LockLeasesAgainst(r, i, want)
	if err != nil || len(leases) == 0 {
		return nil, err
	}
	if locks, kind, err := fsm.LocksAgainst(r, i, want); err != nil || kind == cfs.Stale || len(locks) > 0 {
		return nil, err
	}
	return leases, nil
}

// judge returns cfs.Locked if a waiter conflicts with the lease of a silent session. Its next
// attempt recalls any other.
func (ll *lockLeases) judge(r fsm.Reader, i cfs.Ino, want cfs.Lock) error {
	holders, err := fsm.LockLeasesAgainst(r, i, want)
	if err != nil || len(holders) == 0 {
		return err
	}
	l := ll.leases
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.settled.Load() && slices.ContainsFunc(holders, func(h cfs.Lock) bool { return l.t.Silent(h.Session, l.now()) }) {
		return cfs.E("wait for lock", cfs.Locked, nil)
	}
	return nil
}

func (ll *lockLeases) countContest(inodes []cfs.Ino, by int) {
	ll.mu.Lock()
	defer ll.mu.Unlock()
	for _, i := range inodes {
		if ll.contested[i] += by; ll.contested[i] == 0 {
			delete(ll.contested, i)
		}
	}
}

func (ll *lockLeases) isContested(i cfs.Ino) bool {
	ll.mu.Lock()
	defer ll.mu.Unlock()
	return ll.contested[i] > 0 || ll.waits.any(i)
}
