package raftmeta

import (
	"cmp"
	"context"
	"slices"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/ops"
	"github.com/claudefs/claudefs/raftmeta/fsm"
)

// breakLocks takes from suspended sessions the locks and lock leases that conflict with a lock that
// a session asks for. An absent session loses only those, and any other ends.
func (k *sessionKeeper) breakLocks(ctx context.Context, id cfs.SessionID, i cfs.Ino, wanted cfs.Lock) error {
	if !k.anySuspended.Load() || wanted.Type == cfs.LockNone {
		return nil
	}
	wanted.Session = id
	breaks, err := k.lockBreaks(i, wanted)
	if err != nil || len(breaks) == 0 {
		return err
	}
	// A session whose suspension is still in flight is not absent yet, and would be ended.
	k.changing.Lock()
	defer k.changing.Unlock()
	breaksOwners := k.log.Map().Level >= cfs.LevelContainment
	reasons := map[cfs.SessionID]string{}
	var steps []cfs.Op
	for _, b := range breaks {
		absent := k.update(b.Session, func(s *liveness) bool { return s.absence != 0 })
		supported := breaksOwners || b.Step == cfs.ReplayBreakLease
		if absent && supported {
			steps = append(steps, b.Op())
		} else {
			reasons[b.Session] = "another client needs its lock"
		}
	}
	for batch := range slices.Chunk(steps, fsm.MaxOps) {
		if _, err := k.log.Propose(ctx, batch...); err != nil {
			return err
		}
	}
	return k.end(ctx, reasons)
}

// lockBreaks returns an operation for each lock owner and each lease of a suspended session that
// conflicts with a lock.
func (k *sessionKeeper) lockBreaks(i cfs.Ino, wanted cfs.Lock) (breaks []ops.Replay, err error) {
	var locks, leases []cfs.Lock
	err = k.log.View(func(v fsm.Reader) error {
		var locksErr, leasesErr error
		locks, _, locksErr = fsm.LocksAgainst(v, i, wanted)
		leases, leasesErr = fsm.LockLeasesAgainst(v, i, wanted)
		return cmp.Or(locksErr, leasesErr)
	})
	add := func(step cfs.ReplayStep, conflicts []cfs.Lock) {
		seen := map[lockOwner]bool{}
		for _, l := range conflicts {
			breakable := k.update(l.Session, func(s *liveness) bool { return s.suspended && !k.inGraceLocked(s) })
			if !breakable || l.Session == wanted.Session || seen[ownerOf(&l)] {
				continue
			}
			seen[ownerOf(&l)] = true
			breaks = append(breaks, ops.Replay{Session: l.Session, Step: step, Ino: i, LockKind: l.Kind, LockOwner: l.Owner})
		}
	}
	add(cfs.ReplayBreakOwner, locks)
	add(cfs.ReplayBreakLease, leases)
	return breaks, err
}
