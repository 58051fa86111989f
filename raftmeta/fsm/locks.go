package fsm

import (
	"cmp"
	"encoding/binary"
	"slices"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/ops"
	"github.com/claudefs/claudefs/raftmeta/fsm/internal/schema"
)

// Bounds of locks; as those of machine.go, they are part of the replicated behaviour.
const (
	// MaxInodeLocks bounds the locks of one family that an inode has: each lock is
	// compared with all of them.
	MaxInodeLocks = 4096
	// MaxLocks bounds the locks of the whole namespace.
	MaxLocks = 1 << 20
	// locksAtOnce is the number of locks that the end of a session or inode removes
	// itself before it leaves the rest to OpReap.
	locksAtOnce = 64
)

// lockTable maintains the rows of advisory locks.
type lockTable struct{ *command }

func (lt *lockTable) insert(i cfs.Ino, l *cfs.Lock) {
	lt.Put(schema.LockKey(i, l), schema.EncodeLockValue(schema.LockValue{Type: l.Type, End: l.End, PID: l.PID, Flock: l.Flock}))
	lt.Put(schema.LockedByKey(i, l), []byte{schema.RecordVersion})
}

func (lt *lockTable) remove(i cfs.Ino, l *cfs.Lock) {
	lt.Delete(schema.LockKey(i, l))
	lt.Delete(schema.LockedByKey(i, l))
}

// apply executes an OpLock. The result has the inode's attributes, so that the client can
// revalidate its cache.
func (lt *lockTable) apply(op *cfs.Op, res *cfs.Result) cfs.Kind {
	l, flags := op.Lock, op.Flags
	if l.Session = lt.sess; !lt.features().delegates {
		flags = 0
	}
	if k := normalizeLock(&l); k != cfs.KindOK {
		return k
	}
	if flags&cfs.LockReturn != 0 {
		lt.endLease(lt.sess, op.Ino, l.Kind)
		return cfs.KindOK
	}
	n, ok := lt.inode(op.Ino)
	if !ok {
		return cfs.Stale
	}
	switch own := lt.leaseOf(lt.sess, op.Ino, l.Kind); {
	case flags&cfs.LockUnderLease != 0:
		return lt.setUnderLease(op.Ino, l, own)
	case own != cfs.LockNone:
		return cfs.NoLease
	}
	res.Attr = n.Attr
	live, leases := lt.liveLocks(op.Ino, l.Kind), lt.leasesAgainst(op.Ino, &l)
	var earlier map[cfs.SessionID]bool
	if ops.IsLockTakeover(op) && lt.Level() >= cfs.LevelGateways {
		if earlier = lt.earlierHolders(append(lt.leasesFor(op.Ino, &l), live...), &l); earlier == nil {
			return cfs.NoLease
		}
		leases = nil // The earlier session's lock or lease excludes those of others.
	}
	if len(lt.otherKindAgainst(op.Ino, &l)) > 0 {
		return cfs.Locked
	}
	switch k := lt.set(op.Ino, l, live, earlier, true); {
	case k != cfs.KindOK:
		return k
	case len(leases) > 0 && flags&cfs.LockNoRecall != 0:
		return cfs.Locked
	case len(leases) > 0:
		return cfs.Busy
	case flags&cfs.LockKeep != 0 && lt.beginLease(op.Ino, l.Kind):
		res.Session = lt.sess
	}
	return cfs.KindOK
}

// set sets a lock among the live ones, or unlocks with LockNone. As in fcntl(2), it splits and merges
// the owner's existing ranges. It takes over the owner's locks in the earlier sessions.
func (lt *lockTable) set(ino cfs.Ino, l cfs.Lock, live []cfs.Lock, earlier map[cfs.SessionID]bool, limited bool) cfs.Kind {
	var old, now []cfs.Lock
	whole := l
	for i := range live {
		switch o := &live[i]; {
		case earlier[o.Session] && o.Owner == l.Owner && schema.LocksOverlap(o, &l):
			old = append(old, *o)
			now = append(now, o.Without(&l)...)
		case !schema.SameOwner(o, &l):
			if conflicts(o, &l) {
				return cfs.Locked
			}
		case o.Type == l.Type && (schema.LocksOverlap(o, &l) || schema.LocksAdjoin(o, &l)):
			whole.Start, whole.End = min(whole.Start, o.Start), max(whole.End, o.End)
			whole.Flock = whole.Flock || o.Flock
			old = append(old, *o)
		case schema.LocksOverlap(o, &l):
			old = append(old, *o)
			now = append(now, o.Without(&l)...)
		}
	}
	if l.Type != cfs.LockNone {
		now = append(now, whole)
	}
	more := len(now) - len(old)
	if limited && more > 0 && (len(live)+more > MaxInodeLocks || lt.Counter(schema.Locks)+uint64(more) > MaxLocks) {
		return cfs.TooManyLocks
	}
	for i := range old {
		lt.remove(ino, &old[i])
	}
	for i := range now {
		lt.insert(ino, &now[i])
	}
	if more != 0 {
		lt.AddCounter(schema.Locks, uint64(more))
	}
	return cfs.KindOK
}

// normalizeLock validates a lock, and extends a flock(2) lock to the whole file.
func normalizeLock(l *cfs.Lock) cfs.Kind {
	switch {
	case l.Kind != cfs.LockPosix && l.Kind != cfs.LockFlock, l.Type > cfs.LockWrite, l.Start > l.End:
		return cfs.Invalid
	case l.Kind == cfs.LockFlock:
		l.Start, l.End = 0, cfs.MaxLockEnd
	}
	l.Flock = l.Flock && l.Kind == cfs.LockPosix && l.CoversFile()
	return cfs.KindOK
}

// conflicts reports whether the lock o of another owner blocks l.
func conflicts(o, l *cfs.Lock) bool {
	return l.Type != cfs.LockNone && schema.LocksOverlap(o, l) && (o.Type == cfs.LockWrite || l.Type == cfs.LockWrite)
}

// liveLocks returns an inode's locks of a kind in key order, except those of ended sessions.
func (vw *view) liveLocks(i cfs.Ino, kind cfs.LockKind) (live []cfs.Lock) {
	prefix := append(schema.Key(schema.PrefixLock, uint64(i)), byte(kind))
	vw.Scan(prefix, schema.After(prefix), func(k, v []byte) bool {
		_, l, ok := schema.DecodeLock(k, v)
		if !ok {
			vw.Corrupt(k)
			return false
		}
		live = append(live, l)
		return true
	})
	var of cfs.SessionID
	open := false
	return slices.DeleteFunc(live, func(l cfs.Lock) bool {
		if l.Session != of {
			of = l.Session
			_, open = vw.Get(schema.SessionKey(of))
		}
		return !open
	})
}

// otherKindAgainst returns the locks of the other kind that block l; see cfs.Lock.Flock.
func (vw *view) otherKindAgainst(i cfs.Ino, l *cfs.Lock) []cfs.Lock {
	if l.Type == cfs.LockNone || l.Kind == cfs.LockPosix && !l.Flock || !vw.features().contained {
		return nil
	}
	kind := cfs.LockFlock
	if l.Kind == cfs.LockFlock {
		kind = cfs.LockPosix
	}
	return slices.DeleteFunc(vw.liveLocks(i, kind), func(o cfs.Lock) bool { return !l.Flock && !o.Flock || !conflicts(&o, l) })
}

// conflictingLocks returns the locks that block l, by start.
func (qr *querier) conflictingLocks(i cfs.Ino, l *cfs.Lock) []cfs.Lock {
	live := slices.DeleteFunc(qr.liveLocks(i, l.Kind), func(o cfs.Lock) bool { return schema.SameOwner(&o, l) || !conflicts(&o, l) })
	live = append(live, qr.otherKindAgainst(i, l)...)
	slices.SortStableFunc(live, func(a, b cfs.Lock) int { return cmp.Compare(a.Start, b.Start) })
	return live
}

// LocksAgainst are the locks that are in the way of l, which would be its session's.
// The kind says why that session cannot have it at all: NoSession, Stale or Invalid.
func LocksAgainst(r Reader, i cfs.Ino, l cfs.Lock) ([]cfs.Lock, cfs.Kind, error) {
	t := inspect(r)
	if k := normalizeLock(&l); k != cfs.KindOK {
		return nil, k, nil
	}
	if _, ok := t.Get(schema.SessionKey(l.Session)); !ok {
		return nil, cfs.NoSession, t.Err()
	}
	if _, ok := t.inode(i); !ok {
		return nil, cfs.Stale, t.Err()
	}
	found := t.conflictingLocks(i, &l)
	return found, cfs.KindOK, t.Err()
}

// queryLock returns the first conflicting lock or, with the kind Busy, a conflicting lease.
func (qr *querier) queryLock(q *cfs.Query, a *cfs.Answer) cfs.Kind {
	l := q.Lock
	l.Session = q.Session
	if k := normalizeLock(&l); k != cfs.KindOK {
		return k
	}
	if _, ok := qr.inode(q.Ino); !ok {
		return cfs.Stale
	}
	if found := qr.conflictingLocks(q.Ino, &l); len(found) > 0 {
		a.Lock = found[0]
	} else if leases := qr.leasesAgainst(q.Ino, &l); len(leases) > 0 {
		a.Lock = leases[0]
		return cfs.Busy
	}
	return cfs.KindOK
}

// releaseAll deletes the locks of an ended session or a deleted inode. If there are many, it queues
// the rest; readers ignore them, and neither ID is reused.
func (lt *lockTable) releaseAll(what byte, id uint64) {
	if lt.Counter(schema.Locks) == 0 {
		return
	}
	if !lt.removeUpTo(what, id, lt.reapableOf(locksAtOnce)) {
		lt.Put(schema.LockQueueKey(what, id), []byte{schema.RecordVersion})
	}
}

// removeUpTo deletes up to limit locks of a session or inode, and reports whether none is left.
func (lt *lockTable) removeUpTo(what byte, id uint64, limit int) (all bool) {
	p, of := byte(schema.PrefixLock), schema.LockOfKey
	if what == schema.LocksOfSession {
		p, of = schema.PrefixLockedBy, schema.LockOfListKey
	}
	type row struct {
		ino  cfs.Ino
		lock cfs.Lock
	}
	var rows []row
	all = true
	prefix := schema.Key(p, id)
	lt.Scan(prefix, schema.After(prefix), func(k, _ []byte) bool {
		if len(k) != schema.LockKeyBytes {
			lt.Corrupt(k)
			return false
		}
		if all = len(rows) < limit; !all {
			return false
		}
		i, l := of(k)
		rows = append(rows, row{i, l})
		return true
	})
	for i := range rows {
		lt.remove(rows[i].ino, &rows[i].lock)
	}
	if len(rows) > 0 {
		lt.AddCounter(schema.Locks, -uint64(len(rows)))
	}
	lt.reaped += len(rows)
	return all
}

// reap deletes a batch of queued locks.
func (lt *lockTable) reap() {
	queue, _ := lt.FirstKeys([]byte{schema.PrefixLockQueue}, []byte{schema.PrefixLockQueue + 1}, reapLooks)
	for _, k := range queue {
		if len(k) != schema.LockQueueKeyBytes {
			lt.Corrupt(k)
			return
		}
		if !lt.removeUpTo(k[1], binary.BigEndian.Uint64(k[2:]), lt.reapable()) {
			return
		}
		lt.Delete(k)
	}
}
