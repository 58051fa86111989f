package check

import (
	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/raftmeta/fsm/internal/schema"
)

// ended reports whether a session has ended and its rows await deletion.
func (c *checker) ended(s cfs.SessionID) bool {
	return c.sessions[s] == nil && c.has(schema.EndedKey(s))
}

// holds checks the references to orphans, and their index.
func (c *checker) holds() {
	c.sized(schema.PrefixHold, 17, func(k, _ []byte) {
		i, s := schema.InoAt(k, 1), cfs.SessionID(schema.Uint64(k[9:]))
		sessionMissing := c.sessions[s] == nil && !c.ended(s)
		if n, ok := c.lookup(schema.InodeKey(i), schema.DecodeInode); !ok || n.Nlink != 0 || sessionMissing {
			c.fault("hold of inode %d by session %d: the inode is missing or linked, or the session is missing", i, s)
		}
		if !c.has(schema.HeldByKey(s, i)) {
			c.fault("hold of inode %d by session %d is not in the session's list", i, s)
		}
	})
	c.sized(schema.PrefixHeldBy, 17, func(k, _ []byte) {
		s, i := cfs.SessionID(schema.Uint64(k[1:])), schema.InoAt(k, 9)
		if !c.has(schema.HoldKey(i, s)) {
			c.fault("session %d lists a hold of inode %d that does not exist", s, i)
		}
	})
}

// locks checks the locks, their index and their deletion queue.
func (c *checker) locks() {
	var last cfs.Lock
	var lastIno cfs.Ino
	c.each(schema.PrefixLock, func(k, v []byte) {
		i, l, ok := schema.DecodeLock(k, v)
		if !ok {
			c.fault("invalid lock record %x", k)
			return
		}
		c.lockRows++
		if c.sessions[l.Session] == nil && !c.has(schema.LockQueueKey(schema.LocksOfSession, uint64(l.Session))) {
			c.fault("lock of inode %d belongs to session %d, which does not exist", i, l.Session)
		}
		if !c.has(schema.InodeKey(i)) && !c.has(schema.LockQueueKey(schema.LocksOfInode, uint64(i))) {
			c.fault("lock of session %d is on inode %d, which does not exist", l.Session, i)
		}
		if !c.has(schema.LockedByKey(i, &l)) {
			c.fault("lock of inode %d by session %d is not in the session's list", i, l.Session)
		}
		if i == lastIno && l.Kind == last.Kind && schema.SameOwner(&l, &last) && (schema.LocksOverlap(&l, &last) || l.Type == last.Type && schema.LocksAdjoin(&l, &last)) {
			c.fault("locks of inode %d by session %d overlap at %d", i, l.Session, l.Start)
		}
		last, lastIno = l, i
	})
	c.sized(schema.PrefixLockedBy, schema.LockKeyBytes, func(k, _ []byte) {
		if i, l := schema.LockOfListKey(k); !c.has(schema.LockKey(i, &l)) {
			c.fault("session %d lists a lock of inode %d that does not exist", l.Session, i)
		}
	})
	c.sized(schema.PrefixLockQueue, schema.LockQueueKeyBytes, func(k, _ []byte) {
		id := schema.Uint64(k[2:])
		gone := k[1] == schema.LocksOfSession && c.sessions[cfs.SessionID(id)] == nil || k[1] == schema.LocksOfInode && !c.has(schema.InodeKey(cfs.Ino(id)))
		if !gone {
			c.fault("locks of %x are queued for removal, but it still exists", k)
		}
	})
}
