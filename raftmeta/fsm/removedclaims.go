package fsm

import (
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/raftmeta/fsm/internal/schema"
	"github.com/claudefs/claudefs/raftmeta/fsm/internal/txn"
)

// keepRemovedFor is how long a removal is remembered at least while its claimant is not absent. A
// session that was silent then has been suspended by the end of it.
const keepRemovedFor = time.Minute

// removedClaims remembers the claimed names that other sessions have removed. Most removals are
// cleanup, so a claim breaks only if another session then creates the name.
//
// Forgetting a name breaks its claim, as of its removal. That fences nobody who has been in contact
// since, so the choice of what to forget cannot lose a fence.
type removedClaims struct{ absenceTable }

// remember records the removal of a name at a log index.
func (rc removedClaims) remember(dir cfs.Ino, name string, by schema.Claimant, index uint64) {
	r, replays := rc.replay(by.Session)
	if !replays {
		return
	}
	q, exists := rc.queue(by.Session)
	if !exists {
		rc.AddCounter(schema.RemovalQueues, 1)
	}
	row := schema.RemovedName{Dir: dir, ClaimID: cfs.ClaimID(dir, name), Claimant: by, Index: index, Position: q.Next}
	all := row
	all.ClaimID = cfs.ClaimID(dir, "")
	for _, n := range [...]schema.RemovedName{row, all} {
		old, _ := rc.load(n)
		n.Index = max(n.Index, old.Index)
		rc.Put(n.Key(), rc.Encode().RemovedName(n))
	}
	now := unixSeconds(rc.stamp)
	rc.Put(schema.RemovalSlotKey(by.Session, q.Next), rc.Encode().RemovalSlot(schema.RemovalSlot{Dir: dir, ClaimID: row.ClaimID, User: by.User, AtS: now}))
	q.Next++
	// Two slots go for each new one, so the queue shrinks again after a burst.
	for range 2 {
		oldest := rc.slot(by.Session, q.First)
		isOutdated := r.Absence == 0 && oldest.AtS+uint64(keepRemovedFor/time.Second) < now
		if !isOutdated && q.Next-q.First <= cfs.MaxRemovedClaims {
			break
		}
		rc.forget(by.Session, q.First, oldest)
		q.First++
	}
	rc.Put(schema.RemovalQueueKey(by.Session), rc.Encode().RemovalQueue(q))
}

func (rc removedClaims) queue(id cfs.SessionID) (schema.RemovalQueue, bool) {
	return txn.Load(&rc.View, schema.RemovalQueueKey(id), schema.DecodeRemovalQueue)
}

func (rc removedClaims) slot(id cfs.SessionID, position uint64) schema.RemovalSlot {
	key := schema.RemovalSlotKey(id, position)
	s, ok := txn.Load(&rc.View, key, schema.DecodeRemovalSlot)
	if !ok {
		rc.Corrupt(key)
	}
	return s
}

// load returns the stored row with the key of n.
func (rc removedClaims) load(n schema.RemovedName) (schema.RemovedName, bool) {
	key := n.Key()
	return txn.Load(&rc.View, key, func(val []byte) (schema.RemovedName, bool) { return schema.DecodeRemovedName(key, val) })
}

// forget deletes a slot and the rows that end with it.
func (rc removedClaims) forget(id cfs.SessionID, position uint64, s schema.RemovalSlot) {
	by := schema.Claimant{Session: id, User: s.User}
	// Without this row the directory is gone, and its own name is remembered instead.
	all, hasDir := rc.load(schema.RemovedName{Dir: s.Dir, ClaimID: cfs.ClaimID(s.Dir, ""), Claimant: by})
	// A later removal of the same name has a later slot.
	if n, ok := rc.load(schema.RemovedName{Dir: s.Dir, ClaimID: s.ClaimID, Claimant: by}); ok && n.Position == position {
		rc.Delete(n.Key())
		if hasDir {
			rc.breakClaim(by, n.Index)
		}
	}
	if hasDir && all.Position == position {
		rc.Delete(all.Key())
	}
	rc.Delete(schema.RemovalSlotKey(id, position))
}

// find returns the rows of a name.
func (rc removedClaims) find(dir *schema.Inode, name string) (rows []schema.RemovedName) {
	// Nothing was removed from another session in a directory that only this one has ever changed,
	// which spares an unpacked archive the search. A merge erases that record.
	changes := dir.Entries
	isPrivate := changes.By == rc.sess && changes.OtherBy == 0 && changes.OtherAt == 0 && !rc.features().paired
	if isPrivate || !rc.features().safeguards || rc.Counter(schema.RemovalQueues) == 0 {
		return nil
	}
	prefix := schema.RemovedNamePrefix(dir.Ino, cfs.ClaimID(dir.Ino, name))
	rc.Scan(prefix, schema.After(prefix), func(k, v []byte) bool {
		n, ok := schema.DecodeRemovedName(k, v)
		if !ok {
			rc.Corrupt(k)
		}
		rows = append(rows, n)
		return ok
	})
	return rows
}

// noteCreated breaks the other sessions' claims on a name that the command creates.
func (rc removedClaims) noteCreated(dir *schema.Inode, name string) {
	for _, n := range rc.find(dir, name) {
		if n.Claimant.Session != rc.sess {
			rc.Delete(n.Key())
			rc.retakeClaim(n.Claimant, n.Index)
		}
	}
}

// noteDirectoryGone moves what is remembered in a directory to its name in parent. A new directory
// of that name has another inode, in which the same paths could be taken unnoticed.
func (rc removedClaims) noteDirectoryGone(gone *schema.Inode, parent cfs.Ino, name string) {
	for _, all := range rc.find(gone, "") {
		rc.Delete(all.Key())
		rc.remember(parent, name, all.Claimant, all.Index)
	}
}

// clear deletes the rows of a session that has ended, and reports whether none is left.
func (rc removedClaims) clear(id cfs.SessionID) bool {
	if !rc.features().safeguards {
		return true
	}
	q, exists := rc.queue(id)
	if !exists {
		return true
	}
	const rowsPerSlot = 3
	for ; q.First < q.Next && rc.reapable() > 0 && rc.Err() == nil; q.First++ {
		rc.forget(id, q.First, rc.slot(id, q.First))
		rc.reaped += min(rowsPerSlot, rc.reapable())
	}
	if q.First < q.Next {
		rc.Put(schema.RemovalQueueKey(id), rc.Encode().RemovalQueue(q))
		return false
	}
	rc.Delete(schema.RemovalQueueKey(id))
	rc.AddCounter(schema.RemovalQueues, ^uint64(0))
	return true
}
