package handover

import (
	"cmp"
	"context"
	"slices"
	"sync"

	"golang.org/x/sync/errgroup"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client"
	"github.com/claudefs/claudefs/internal/loss"
)

// lockOwner identifies the locks of one owner on one inode.
type lockOwner struct {
	ino   cfs.Ino
	kind  cfs.LockKind
	owner uint64
}

// ownerSlots are the records of a lockOwner.
type ownerSlots struct {
	owner Slot
	locks map[cfs.Lock]Slot
}

// AddHandleOwner records that an owner is about to lock through a handle. It returns 0 if there is
// no room, and then the owner must not get the lock.
func (l *Log) AddHandleOwner(handle Slot, fh uint64, kind cfs.LockKind, owner uint64) Slot {
	if handle == 0 {
		return 0
	}
	l.set(handle, markedAt, 1) // Release 0.3.0 cannot resume the locks.
	return l.add(record{Kind: kindHandleOwner, Mode: uint8(kind), ID: fh, Extra: owner})
}

// SetLocks implements client.Recorder. It adds the new locks before it removes the old ones, so
// that a range that stays locked is always in the log.
func (l *Log) SetLocks(i cfs.Ino, kind cfs.LockKind, owner uint64, held []cfs.Lock) {
	if !l.IsForRecovery() {
		return
	}
	l.update(func() {
		add := func(r record) Slot {
			slot := l.addLocked(r)
			if slot == 0 {
				l.mapping[flagsAt] |= flagLocksMissing
			}
			return slot
		}
		key := lockOwner{i, kind, owner}
		o := cmp.Or(l.locks[key], &ownerSlots{})
		if o.owner == 0 && len(held) > 0 {
			o.owner = add(record{Kind: kindLockOwner, Mode: uint8(kind), ID: owner, Ino: i})
		}
		old := o.locks
		o.locks = make(map[cfs.Lock]Slot, len(held))
		for _, x := range held {
			if o.locks[x] = old[x]; o.locks[x] == 0 {
				o.locks[x] = add(record{Kind: kindLock, Mode: uint8(x.Type), Arg: uint32(o.owner), ID: x.Start, Extra: x.End, Ino: cfs.Ino(x.PID)})
			}
			delete(old, x)
		}
		for _, slot := range old {
			l.removeLocked(slot)
		}
		if l.locks[key] = o; len(held) == 0 {
			l.removeLocked(o.owner)
			delete(l.locks, key)
		}
	})
}

// handleOwners returns the owners that have locked through each handle.
func (s *Snapshot) handleOwners() map[uint64][]lockOwner {
	inodes := map[uint64]cfs.Ino{}
	for _, r := range s.all(kindHandle) {
		inodes[r.ID] = r.Ino
	}
	owners := map[uint64][]lockOwner{}
	for _, r := range s.all(kindHandleOwner) {
		if i, open := inodes[r.ID]; open {
			owners[r.ID] = append(owners[r.ID], lockOwner{i, cfs.LockKind(r.Mode), r.Extra})
		}
	}
	return owners
}

// locks returns the locks of each owner, exclusive ones first. Those overlap shared ones if the
// daemon died while it recorded a change, and cannot be reclaimed after them.
func (s *Snapshot) locks() map[lockOwner][]cfs.Lock {
	owners := map[Slot]lockOwner{}
	for slot, r := range s.all(kindLockOwner) {
		owners[slot] = lockOwner{r.Ino, cfs.LockKind(r.Mode), r.ID}
	}
	locks := map[lockOwner][]cfs.Lock{}
	for _, r := range s.all(kindLock) {
		if o, ok := owners[Slot(r.Arg)]; ok {
			l := cfs.Lock{Kind: o.kind, Owner: o.owner, Type: cfs.LockType(r.Mode), Start: r.ID, End: r.Extra, PID: uint32(r.Ino)}
			locks[o] = append(locks[o], l)
		}
	}
	for _, held := range locks {
		slices.SortFunc(held, func(a, b cfs.Lock) int { return cmp.Compare(b.Type, a.Type) })
	}
	return locks
}

// reclaimLocks moves the locks of the open handles from the old session to c. It returns the owners
// that have lost one.
func (s *Snapshot) reclaimLocks(ctx context.Context, c *client.Client, owners map[uint64][]lockOwner, openers map[uint64]loss.Writer) (map[lockOwner]bool, error) {
	lost, locks := map[lockOwner]bool{}, s.locks()
	var mu sync.Mutex
	var g errgroup.Group
	g.SetLimit(maxRequests)
	for fh, ofHandle := range owners {
		ctx := loss.Process{Of: openers[fh]}.Context(ctx)
		for _, o := range ofHandle {
			held := locks[o]
			delete(locks, o) // It may have locked through several handles.
			g.Go(func() error {
				failed := s.flags&flagLocksMissing != 0
				for _, l := range held {
					failed = c.ReclaimLock(ctx, o.ino, l) != nil || failed
				}
				mu.Lock()
				defer mu.Unlock()
				lost[o] = lost[o] || failed
				return ctx.Err()
			})
		}
	}
	return lost, g.Wait()
}
