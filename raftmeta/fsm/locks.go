package fsm

import (
	"cmp"
	"encoding/binary"
	"slices"

	"github.com/claudefs/claudefs/cfs"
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

func (t *tx) putLock(i cfs.Ino, l *cfs.Lock) {
	t.set(schema.LockKey(i, l), schema.EncodeLockValue(schema.LockValue{Type: l.Type, End: l.End, PID: l.PID}))
	t.set(schema.LockedByKey(i, l), []byte{schema.RecordVersion})
}

func (t *tx) delLock(i cfs.Ino, l *cfs.Lock) {
	t.del(schema.LockKey(i, l))
	t.del(schema.LockedByKey(i, l))
}

// setLock sets a lock of the session or, with LockNone, unlocks. What the owner had
// of the range is replaced: cut at its ends, and joined with what is of the same type
// beside it, as fcntl(2) has it. A lock of flock(2) is one of the whole file, so that
// another type replaces it. The result has the inode: a lock is where a program looks
// at what others have done.
func (t *tx) setLock(op *cfs.Op, res *cfs.Result) cfs.Kind {
	l := op.Lock
	l.Session = t.sess
	if k := completeLock(&l); k != cfs.KindOK {
		return k
	}
	n, ok := t.inode(op.Ino)
	if !ok {
		return cfs.Stale
	}
	res.Attr = n.Attr
	live := t.liveLocks(op.Ino, l.Kind)
	var earlier map[cfs.SessionID]bool
	if op.Exclusive && t.level() >= cfs.LevelGateways {
		if earlier = t.earlierHolders(live, &l); earlier == nil {
			return cfs.NoLease
		}
	}
	var old, now []cfs.Lock
	whole := l
	for i := range live {
		switch o := &live[i]; {
		case earlier[o.Session] && o.Owner == l.Owner && schema.LocksOverlap(o, &l):
			old = append(old, *o)
			now = append(now, o.Without(&l)...)
		case !schema.SameOwner(o, &l):
			if bars(o, &l) {
				return cfs.Locked
			}
		case o.Type == l.Type && (schema.LocksOverlap(o, &l) || schema.LocksAdjoin(o, &l)):
			whole.Start, whole.End = min(whole.Start, o.Start), max(whole.End, o.End)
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
	if more > 0 && (len(live)+more > MaxInodeLocks || t.mark(schema.Locks)+uint64(more) > MaxLocks) {
		return cfs.TooManyLocks
	}
	for i := range old {
		t.delLock(op.Ino, &old[i])
	}
	for i := range now {
		t.putLock(op.Ino, &now[i])
	}
	if more != 0 {
		t.addMark(schema.Locks, uint64(more))
	}
	return cfs.KindOK
}

// completeLock checks a lock that is asked for, and makes one of flock(2) the whole file's.
func completeLock(l *cfs.Lock) cfs.Kind {
	switch {
	case l.Kind != cfs.LockPosix && l.Kind != cfs.LockFlock, l.Type > cfs.LockWrite, l.Start > l.End:
		return cfs.Invalid
	case l.Kind == cfs.LockFlock:
		l.Start, l.End = 0, cfs.MaxLockEnd
	}
	return cfs.KindOK
}

// bars reports that another owner's lock is in the way of l.
func bars(o, l *cfs.Lock) bool {
	return l.Type != cfs.LockNone && schema.LocksOverlap(o, l) && (o.Type == cfs.LockWrite || l.Type == cfs.LockWrite)
}

// liveLocks are an inode's locks of a family, in the order of their keys. One whose
// session is gone is none, though its row may not have been removed yet.
func (t *tx) liveLocks(i cfs.Ino, kind cfs.LockKind) (live []cfs.Lock) {
	prefix := append(schema.Key(schema.PrefixLock, uint64(i)), byte(kind))
	t.scan(prefix, schema.After(prefix), func(k, v []byte) bool {
		_, l, ok := schema.DecodeLock(k, v)
		if !ok {
			t.corrupt(k)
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
			_, open = t.get(schema.SessionKey(of))
		}
		return !open
	})
}

// against are the locks of other owners that are in the way of l, by their start.
func (t *tx) against(i cfs.Ino, l *cfs.Lock) []cfs.Lock {
	live := slices.DeleteFunc(t.liveLocks(i, l.Kind), func(o cfs.Lock) bool { return schema.SameOwner(&o, l) || !bars(&o, l) })
	slices.SortStableFunc(live, func(a, b cfs.Lock) int { return cmp.Compare(a.Start, b.Start) })
	return live
}

// LocksAgainst are the locks that are in the way of l, which would be its session's.
// The kind says why that session cannot have it at all: NoSession, Stale or Invalid.
func LocksAgainst(r Reader, i cfs.Ino, l cfs.Lock) ([]cfs.Lock, cfs.Kind, error) {
	t := &tx{kv: r}
	if k := completeLock(&l); k != cfs.KindOK {
		return nil, k, nil
	}
	if _, ok := t.get(schema.SessionKey(l.Session)); !ok {
		return nil, cfs.NoSession, t.err
	}
	if _, ok := t.inode(i); !ok {
		return nil, cfs.Stale, t.err
	}
	found := t.against(i, &l)
	return found, cfs.KindOK, t.err
}

// queryLock finds the first lock that is in the way.
func (t *tx) queryLock(q *cfs.Query, a *cfs.Answer) cfs.Kind {
	l := q.Lock
	l.Session = q.Session
	if k := completeLock(&l); k != cfs.KindOK {
		return k
	}
	if _, ok := t.inode(q.Ino); !ok {
		return cfs.Stale
	}
	if found := t.against(q.Ino, &l); len(found) > 0 {
		a.Lock = found[0]
	}
	return cfs.KindOK
}

// endLocks removes the locks of a session or inode that is gone, or leaves many to
// OpReap: they count for nobody from now on, and neither number comes again.
func (t *tx) endLocks(what byte, id uint64) {
	if t.mark(schema.Locks) == 0 {
		return
	}
	if !t.dropLocks(what, id, locksAtOnce) {
		t.set(schema.LockQueueKey(what, id), []byte{schema.RecordVersion})
	}
}

// dropLocks removes up to limit locks of a session or inode, and says whether none is left.
func (t *tx) dropLocks(what byte, id uint64, limit int) (all bool) {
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
	t.scan(prefix, schema.After(prefix), func(k, _ []byte) bool {
		if len(k) != schema.LockKeyBytes {
			t.corrupt(k)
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
		t.delLock(rows[i].ino, &rows[i].lock)
	}
	if len(rows) > 0 {
		t.addMark(schema.Locks, -uint64(len(rows)))
	}
	t.reaped += len(rows)
	return all
}

// reapLocks goes on with what endLocks has left.
func (t *tx) reapLocks() {
	queue, _ := t.take([]byte{schema.PrefixLockQueue}, []byte{schema.PrefixLockQueue + 1}, reapLooks)
	for _, k := range queue {
		if len(k) != schema.LockQueueKeyBytes {
			t.corrupt(k)
			return
		}
		if !t.dropLocks(k[1], binary.BigEndian.Uint64(k[2:]), t.reapable()) {
			return
		}
		t.del(k)
	}
}

// locks checks the rows of locks, in both orders, and those of the queue.
func (c *checker) locks() {
	var last cfs.Lock
	var lastIno cfs.Ino
	c.each(schema.PrefixLock, func(k, v []byte) {
		i, l, ok := schema.DecodeLock(k, v)
		if !ok {
			c.bad("invalid lock record %x", k)
			return
		}
		c.lockRows++
		if c.sessions[l.Session] == nil && !c.has(schema.LockQueueKey(schema.LocksOfSession, uint64(l.Session))) {
			c.bad("lock of inode %d belongs to session %d, which does not exist", i, l.Session)
		}
		if !c.has(schema.InodeKey(i)) && !c.has(schema.LockQueueKey(schema.LocksOfInode, uint64(i))) {
			c.bad("lock of session %d is on inode %d, which does not exist", l.Session, i)
		}
		if !c.has(schema.LockedByKey(i, &l)) {
			c.bad("lock of inode %d by session %d is not in the session's list", i, l.Session)
		}
		if i == lastIno && l.Kind == last.Kind && schema.SameOwner(&l, &last) && (schema.LocksOverlap(&l, &last) || l.Type == last.Type && schema.LocksAdjoin(&l, &last)) {
			c.bad("locks of inode %d by session %d overlap at %d", i, l.Session, l.Start)
		}
		last, lastIno = l, i
	})
	c.sized(schema.PrefixLockedBy, schema.LockKeyBytes, func(k, _ []byte) {
		if i, l := schema.LockOfListKey(k); !c.has(schema.LockKey(i, &l)) {
			c.bad("session %d lists a lock of inode %d that does not exist", l.Session, i)
		}
	})
	c.sized(schema.PrefixLockQueue, schema.LockQueueKeyBytes, func(k, _ []byte) {
		id := schema.Uint64(k[2:])
		gone := k[1] == schema.LocksOfSession && c.sessions[cfs.SessionID(id)] == nil || k[1] == schema.LocksOfInode && !c.has(schema.InodeKey(cfs.Ino(id)))
		if !gone {
			c.bad("locks of %x are queued for removal, but it still exists", k)
		}
	})
}
