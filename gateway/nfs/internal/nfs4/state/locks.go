package state

import (
	"encoding/binary"
	"slices"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/gateway/nfs/internal/nfs4/proto"
	"github.com/claudefs/claudefs/gateway/nfs/internal/nfsstat"
	"github.com/claudefs/claudefs/vfs"
)

type lockKey struct {
	ino   cfs.Ino
	owner uint64
}

// Lock is the locks of one lock owner on one file.
//
// It is dead once its stateid has been removed or revoked. It then stays in the table until the
// server has released it in the cluster, and keeps the same owner from locking in the meantime.
type Lock struct {
	Ino   cfs.Ino
	Owner uint64 // in the cluster
	Name  []byte // the client's name for the owner; empty if it exceeds maxNameBytes

	// Guarded by Table.mu.
	entry
	open    *open
	ranges  ranges
	session cfs.SessionID // the cluster session that holds the ranges
	busy    bool          // the cluster is being asked for a change
	unsure  bool          // a failed request may have taken effect
	dead    bool
}

// LockOwner returns the cluster's name for a lock owner of the client. It stays the same when the
// server restarts, and changes when the client does.
func (c *Client) LockOwner(name []byte) uint64 {
	return vfs.LockOwner([]byte("nfs4"), c.owner[:], binary.BigEndian.AppendUint64(nil, c.verifier), name)
}

// LockRequest describes a LOCK or LOCKU.
type LockRequest struct {
	Ino cfs.Ino
	// ID names an open if NewOwner is set, and otherwise the owner's locks.
	ID       proto.StateID
	NewOwner bool
	Owner    []byte
	Type     cfs.LockType
	Reclaim  bool
}

// BeginLock returns the state that a request is about to change. The caller asks the cluster and
// then calls EndLock.
func (t *Table) BeginLock(c *Client, r LockRequest) (l *Lock, st nfsstat.Status) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if r.Type != cfs.LockNone {
		if st := t.checkClaim(c, r.Reclaim); st != nfsstat.OK {
			return nil, st
		}
	}
	t.checkClusterSession()
	if r.NewOwner {
		l, st = t.lockOf(c, &r)
	} else if l, st = t.findAs[*Lock](c, r.Ino, r.ID); st == nfsstat.OK {
		st = l.open.checkLock(r.Type)
	}
	switch {
	case st != nfsstat.OK:
		return nil, st
	case l.busy:
		return nil, nfsstat.ErrDelay
	}
	l.busy, l.session = true, t.clusterSession
	return l, nfsstat.OK
}

func (o *open) checkLock(typ cfs.LockType) nfsstat.Status {
	if typ == cfs.LockRead && o.access&proto.ShareRead == 0 || typ == cfs.LockWrite && o.access&proto.ShareWrite == 0 {
		return nfsstat.ErrOpenMode
	}
	return nfsstat.OK
}

// lockOf finds or adds the state of a lock owner, and attaches it to the request's open.
func (t *Table) lockOf(c *Client, r *LockRequest) (*Lock, nfsstat.Status) {
	o, st := t.findAs[*open](c, r.Ino, r.ID)
	if st == nfsstat.OK {
		st = o.checkLock(r.Type)
	}
	if st != nfsstat.OK {
		return nil, st
	}
	key := lockKey{r.Ino, c.LockOwner(r.Owner)}
	l := t.locks[key]
	switch {
	case l == nil:
		if st := t.checkRoom(c); st != nfsstat.OK {
			return nil, st
		}
		l = &Lock{Ino: r.Ino, Owner: key.owner}
		if len(r.Owner) <= maxNameBytes {
			l.Name = slices.Clone(r.Owner)
		}
		t.locks[key] = l
		t.addState(o.holder, l)
	case l.dead || l.holder != o.holder:
		return nil, nfsstat.ErrDelay
	default:
		delete(l.open.locks, l)
	}
	if o.locks == nil {
		o.locks = map[*Lock]struct{}{}
	}
	l.open, o.locks[l] = o, struct{}{}
	return l, nfsstat.OK
}

// EndLock records the cluster's answer to a change. If err is nil, it returns the new stateid, or
// the reason why the lock has been lost in the meantime.
func (t *Table) EndLock(l *Lock, change cfs.Lock, err error) (proto.StateID, nfsstat.Status) {
	t.mu.Lock()
	defer t.mu.Unlock()
	l.busy = false
	switch cfs.KindOf(err) {
	case cfs.KindOK:
		l.ranges = l.ranges.with(change)
	case cfs.Locked, cfs.NoLease, cfs.TooManyLocks: // The cluster has refused the change.
	default:
		l.unsure = true
	}
	if t.checkClusterSession(); l.session != t.clusterSession {
		t.revoke(l)
	}
	st := nfsstat.OK
	switch {
	case l.revoked:
		st = nfsstat.ErrAdminRevoked
	case l.dead:
		return l.id, nfsstat.ErrBadStateID
	case err == nil:
		return l.bump(), nfsstat.OK
	}
	// The client has never seen a stateid whose first lock fails.
	if l.id.Seq == 0 && l.holder.client.states[l.id.Other] != nil {
		if t.removeLock(l); st != nfsstat.OK {
			st = nfsstat.ErrDelay
		}
	}
	return l.id, st
}

// checkClusterSession revokes all locks if the cluster session that held them has ended.
func (t *Table) checkClusterSession() {
	current := t.cfg.ClusterSession()
	if current == t.clusterSession {
		return
	}
	t.clusterSession = current
	for _, l := range t.locks {
		t.revoke(l)
	}
}

// RevokeOwner revokes the locks of an owner on a file, which another client of the cluster has
// taken.
func (t *Table) RevokeOwner(ino cfs.Ino, owner uint64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if l := t.locks[lockKey{ino, owner}]; l != nil {
		l.session = 0 // EndLock may be about to record a range that is lost already.
		t.revoke(l)
	}
}

func (t *Table) revoke(l *Lock) {
	if !l.dead && len(l.ranges) > 0 {
		l.revoked = true
		l.holder.client.revoked++
		t.kill(l)
	}
}

// removeLock removes a lock's stateid.
func (t *Table) removeLock(l *Lock) {
	delete(l.open.locks, l)
	if t.removeState(&l.entry); !l.dead {
		t.kill(l)
	}
}

func (t *Table) kill(l *Lock) {
	if l.dead = true; len(l.ranges) > 0 || l.busy || l.unsure {
		t.deadLocks[l] = struct{}{}
	} else {
		delete(t.locks, lockKey{l.Ino, l.Owner})
	}
}

// TakeDeadLocks returns locks that the caller must release in the cluster, and pass to Released.
func (t *Table) TakeDeadLocks() []*Lock {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.takeDeadLocks(func(*Lock) bool { return true })
}

func (t *Table) takeDeadLocks(match func(*Lock) bool) (taken []*Lock) {
	for l := range t.deadLocks {
		if !l.busy && match(l) {
			l.busy = true
			taken = append(taken, l)
		}
	}
	return taken
}

// Released records the outcome of releasing a dead lock. After a failure, TakeDeadLocks returns the
// lock again.
func (t *Table) Released(l *Lock, ok bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if l.busy = false; ok {
		delete(t.deadLocks, l)
		delete(t.locks, lockKey{l.Ino, l.Owner})
	}
}

// LockHolder returns the client ID and the owner's name of a cluster lock. Both are zero if no
// client of this table holds it.
func (t *Table) LockHolder(ino cfs.Ino, held cfs.Lock) (clientID uint64, name []byte) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if l := t.locks[lockKey{ino, held.Owner}]; l != nil && held.Session == t.clusterSession {
		return l.holder.client.ID, l.Name
	}
	return 0, nil
}

// ranges is a set of bytes. Adjacent ranges are merged, so it has no more elements than the cluster
// has locks for the owner.
type ranges []cfs.Lock

// with returns the set after a lock or unlock.
func (rs ranges) with(change cfs.Lock) (out ranges) {
	for _, r := range rs {
		switch gap := max(r.Start, change.Start) - min(r.End, change.End); {
		case change.Type != cfs.LockNone && (overlap(r, change) || gap == 1):
			change.Start, change.End = min(r.Start, change.Start), max(r.End, change.End)
		case overlap(r, change):
			out = append(out, r.Without(&change)...)
		default:
			out = append(out, r)
		}
	}
	if change.Type != cfs.LockNone {
		out = append(out, change)
	}
	return out
}

func overlap(a, b cfs.Lock) bool { return a.Start <= b.End && b.Start <= a.End }
