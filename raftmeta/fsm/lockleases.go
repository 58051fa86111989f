package fsm

import (
	"slices"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/raftmeta/fsm/internal/schema"
)

// Lock leases (see cfs.LockKeep) are rows of the lock table, and end with their session or inode as
// locks do. They use at most half of its rows, so that they never cause cfs.TooManyLocks.

// NeedsLockRecall reports whether a command was refused because of another session's lock lease.
func NeedsLockRecall(c *cfs.Command, r *cfs.Reply) bool {
	return r.Kind == cfs.Busy && int(r.Failed) < len(c.Ops) && c.Ops[r.Failed].Kind == cfs.OpLock
}

// LockLeasesAgainst returns the other sessions' leases that conflict with l.
func LockLeasesAgainst(r Reader, i cfs.Ino, l cfs.Lock) ([]cfs.Lock, error) {
	t := inspect(r)
	if normalizeLock(&l) != cfs.KindOK {
		return nil, nil
	}
	leases := t.leasesAgainst(i, &l)
	return leases, t.Err()
}

func leaseRow(id cfs.SessionID, kind cfs.LockKind, typ cfs.LockType) *cfs.Lock {
	return &cfs.Lock{Kind: schema.LeaseKind(kind), Type: typ, Session: id, End: cfs.MaxLockEnd}
}

// leaseOf returns the type of a session's lease.
func (vw *view) leaseOf(id cfs.SessionID, i cfs.Ino, kind cfs.LockKind) cfs.LockType {
	key := schema.LockKey(i, leaseRow(id, kind, cfs.LockNone))
	val, ok := vw.Get(key)
	if !ok {
		return cfs.LockNone
	}
	_, l, ok := schema.DecodeLock(key, val)
	if !ok {
		vw.Corrupt(key)
	}
	return l.Type
}

// leasesFor returns the leases of l's kind on a file, as locks of l's owner.
func (vw *view) leasesFor(i cfs.Ino, l *cfs.Lock) []cfs.Lock {
	if !vw.features().delegates {
		return nil
	}
	leases := vw.liveLocks(i, schema.LeaseKind(l.Kind))
	for k := range leases {
		leases[k].Kind, leases[k].Owner = l.Kind, l.Owner
	}
	return leases
}

// leasesAgainst returns the other sessions' leases that conflict with l.
func (vw *view) leasesAgainst(i cfs.Ino, l *cfs.Lock) []cfs.Lock {
	leases := vw.leasesOfKindAgainst(i, l.Kind, l)
	if l.Flock {
		leases = append(leases, vw.leasesOfKindAgainst(i, cfs.LockFlock, l)...)
	}
	return leases
}

func (vw *view) leasesOfKindAgainst(i cfs.Ino, kind cfs.LockKind, l *cfs.Lock) []cfs.Lock {
	if l.Type == cfs.LockNone || l.Type == cfs.LockRead && vw.startsWithReadLease(i, kind) {
		return nil
	}
	return slices.DeleteFunc(vw.leasesFor(i, &cfs.Lock{Kind: kind}), func(o cfs.Lock) bool { return o.Session == l.Session || !conflicts(&o, l) })
}

// startsWithReadLease reports whether the first lease on a file is shared, and its session open.
// There is no exclusive lease then, so a reader need not scan those of a thousand others.
func (vw *view) startsWithReadLease(i cfs.Ino, kind cfs.LockKind) bool {
	var first cfs.Lock
	prefix := append(schema.Key(schema.PrefixLock, uint64(i)), byte(schema.LeaseKind(kind)))
	vw.Scan(prefix, schema.After(prefix), func(k, v []byte) bool {
		_, first, _ = schema.DecodeLock(k, v) // The full scan reports a corrupt row.
		return false
	})
	if first.Type != cfs.LockRead {
		return false
	}
	_, open := vw.Get(schema.SessionKey(first.Session))
	return open
}

// beginLease replaces the session's locks by a lease, and reports whether it could.
func (lt *lockTable) beginLease(i cfs.Ino, kind cfs.LockKind) bool {
	lease := leaseRow(lt.sess, kind, cfs.LockNone)
	var own, others []cfs.Lock
	for _, l := range lt.liveLocks(i, kind) {
		if l.Session == lt.sess {
			own, lease.Type = append(own, l), max(lease.Type, l.Type)
		} else {
			others = append(others, l)
		}
	}
	others = append(others, lt.leasesAgainst(i, &cfs.Lock{Kind: kind, Type: lease.Type, Session: lt.sess, End: cfs.MaxLockEnd})...)
	full := len(own) > cfs.MaxLeasedLocks || len(others) >= MaxInodeLocks/2 || lt.Counter(schema.Locks) >= MaxLocks/2
	// A lease has one kind, so it cannot stand for a lock that conflicts with both.
	bothKinds := slices.ContainsFunc(own, func(l cfs.Lock) bool { return l.Flock })
	if len(own) == 0 || full || bothKinds || lt.since != 0 || slices.ContainsFunc(others, func(o cfs.Lock) bool { return conflicts(&o, lease) }) {
		return false
	}
	for k := range own {
		lt.remove(i, &own[k])
	}
	lt.insert(i, lease)
	lt.AddCounter(schema.Locks, uint64(1-len(own)))
	return true
}

// setUnderLease stores a lock that the client has granted under a lease of the given type. The
// program already relies on it, so only the limit of a lease applies.
func (lt *lockTable) setUnderLease(i cfs.Ino, l cfs.Lock, lease cfs.LockType) cfs.Kind {
	if lease == cfs.LockNone {
		return cfs.KindOK
	}
	own := slices.DeleteFunc(lt.liveLocks(i, l.Kind), func(o cfs.Lock) bool { return o.Session != lt.sess })
	if l.Type > lease || len(own) >= cfs.MaxLeasedLocks {
		return cfs.Invalid
	}
	return lt.set(i, l, own, nil, false)
}

// endLease deletes a session's lease, and reports whether there was one.
func (lt *lockTable) endLease(id cfs.SessionID, i cfs.Ino, kind cfs.LockKind) bool {
	if lt.leaseOf(id, i, kind) == cfs.LockNone {
		return false
	}
	lt.remove(i, leaseRow(id, kind, cfs.LockNone))
	lt.AddCounter(schema.Locks, ^uint64(0))
	return true
}

// breakLease ends the lease of an absent session. Its client must fence the locks that it has under
// that lease.
func (lt *lockTable) breakLease(id cfs.SessionID, i cfs.Ino, kind cfs.LockKind) {
	if since := lt.absence(id).Since; since != 0 && normalizeLock(&cfs.Lock{Kind: kind}) == cfs.KindOK && lt.endLease(id, i, kind) {
		absenceTable{lt.command}.markTouched(id, since, cfs.LockClaimID(i, kind))
	}
}
