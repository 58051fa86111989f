package fsm

import (
	"math"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/ops"
	"github.com/claudefs/claudefs/raftmeta/fsm/internal/schema"
	"github.com/claudefs/claudefs/raftmeta/fsm/internal/txn"
)

// A session that has lost a lock or a claim is admitted only after its client has read the Breaks,
// and has dropped the changes that relied on them. Whatever the client does, no write reaches a
// file whose lock was lost until the absence has ended.

const (
	// lockBroken is the claim ID of the schema.TouchedKey that blocks cfs.ReplayAdmit.
	lockBroken = 0
	// firstOwnerID separates the users in schema.PrefixBroken from the cfs.OwnerClaimIDs.
	firstOwnerID = math.MaxUint32 + 1

	// No cfs.OwnerClaimID is as small as these, which also last for one absence (cfs.LevelSafeguards).

	// firstRetakenID plus a user is for a name of that user's that was created again after the client
	// had returned. The user is fenced even if the session has been admitted.
	firstRetakenID = firstOwnerID
	// heardID has, as its index, the last one that the client had heard of before its absence.
	heardID = firstRetakenID + 1<<32
)

// fenceID returns the claim ID of the schema.TouchedKey that fences a file, given its
// cfs.LockClaimID. That ID itself only says that a lease was broken, which may have been idle.
func fenceID(lockClaimID uint64) uint64 { return ^lockClaimID }

// Breaks is what other sessions have taken from an absent one.
type Breaks struct {
	// Index is the log index as of which the lists are complete.
	Index uint64
	// Users are those whose committed claims were broken.
	Users []cfs.User
	// Claims has the broken ones among the uncommitted claims and lock leases, and the
	// cfs.OwnerClaimID of each owner that has lost its locks on a file.
	Claims []uint64
}

// BreaksQuery is what a returning client knows.
type BreaksQuery struct {
	Session cfs.SessionID
	Absence uint64
	Heard   uint64   // the last log index that it heard of
	Fenced  uint64   // Breaks.Index of the last list that it has handled, or 0
	Claims  []uint64 // uncommitted
}

// ReadBreaks returns the breaks that a client has yet to handle. The error is of kind cfs.TooBig if
// there are more than cfs.MaxClaimIDs, and cfs.Unavailable if the absence has changed.
func ReadBreaks(r Reader, q BreaksQuery) (Breaks, error) {
	const op = "list the broken claims"
	t := inspect(r)
	record := t.absence(q.Session)
	// A suspended session can still lose locks.
	if _, suspended := t.Get(schema.SuspensionKey(q.Session)); suspended || record.Absence != q.Absence {
		return Breaks{}, cfs.Errorf(op, cfs.Unavailable, "session %d was suspended again", q.Session)
	}
	b := Breaks{Index: t.Counter(schema.Applied)}
	heard := max(q.Heard, q.Fenced)
	if record.Admitted || q.Fenced > record.Absence {
		heard = math.MaxUint64 // The client has been in contact since.
	}
	rows, attributed := 0, false
	t.Scan(schema.BrokenKey(q.Session, 0), schema.BrokenKey(q.Session+1, 0), func(k, v []byte) bool {
		row, ok := schema.DecodeBroken(k, v)
		switch {
		case !ok:
			t.Corrupt(k)
		case row.ID < firstOwnerID && row.Index > heard:
			b.Users = append(b.Users, cfs.User(row.ID))
			attributed = attributed || row.Index == record.ClaimBroken
		case row.ID < firstOwnerID, row.ID == heardID, row.Index <= max(record.Since, q.Fenced):
		case row.ID < heardID:
			b.Users = append(b.Users, cfs.User(row.ID-firstRetakenID))
		default:
			b.Claims = append(b.Claims, row.ID)
		}
		rows++
		return ok && rows <= cfs.MaxClaimIDs
	})
	if rows > cfs.MaxClaimIDs {
		return Breaks{}, cfs.Errorf(op, cfs.TooBig, "more than %d", cfs.MaxClaimIDs)
	}
	if record.ClaimBroken > heard && !attributed { // It was broken below cfs.LevelContainment.
		b.Users = append(b.Users, cfs.AnyUser)
	}
	for _, id := range q.Claims {
		if t.touched(q.Session, record.Since, id) {
			b.Claims = append(b.Claims, id)
		}
	}
	return b, t.Err()
}

// brokenAt returns the index of a session's row under schema.PrefixBroken, or 0.
func (a absenceTable) brokenAt(session cfs.SessionID, id uint64) uint64 {
	key := schema.BrokenKey(session, id)
	row, _ := txn.Load(&a.View, key, func(val []byte) (schema.Broken, bool) { return schema.DecodeBroken(key, val) })
	return row.Index
}

// noteReturn keeps the index that a returning client has heard of. Its later requests have newer
// ones.
func (a absenceTable) noteReturn(asked ops.Replay) {
	if a.features().safeguards && a.brokenAt(asked.Session, heardID) == 0 {
		a.Put(schema.BrokenKey(asked.Session, heardID), a.Encode().Broken(max(asked.LogIndex, 1)))
	}
}

// retakeClaim breaks the claim on a name that was removed at a log index, and is created again now.
func (a absenceTable) retakeClaim(by schema.Claimant, removedAt uint64) {
	r, heard := a.absence(by.Session), a.brokenAt(by.Session, heardID)
	if hasReturned := r.Since != 0 && heard != 0; !hasReturned {
		a.breakClaim(by, removedAt)
		return
	}
	// The client may have read its list of breaks, or be replaying already. One fence of a user is
	// enough, or a long copy over the removed names would keep the session out.
	id := firstRetakenID + uint64(by.User)
	if removedAt <= heard || a.brokenAt(by.Session, id) > r.Absence {
		return
	}
	a.noteBroken(by.Session, id)
	a.markTouched(by.Session, r.Since, lockBroken)
	r.Admitted = false
	a.put(by.Session, r)
}

// lastRetaken returns the log index at which retakeClaim has last withdrawn an admission, or 0.
func (a absenceTable) lastRetaken(session cfs.SessionID) (index uint64) {
	if !a.features().safeguards {
		return 0
	}
	a.Scan(schema.BrokenKey(session, firstRetakenID), schema.BrokenKey(session, heardID), func(k, v []byte) bool {
		row, ok := schema.DecodeBroken(k, v)
		if !ok {
			a.Corrupt(k)
		}
		index = max(index, row.Index)
		return ok
	})
	return index
}

// noteBroken records that the command takes something from a session. id is a cfs.OwnerClaimID, or
// stands for a retaken name.
func (a absenceTable) noteBroken(session cfs.SessionID, id uint64) {
	a.Put(schema.BrokenKey(session, id), a.Encode().Broken(a.Index))
}

// breakOwner removes the locks of one owner of a suspended session from a file.
func (lt *lockTable) breakOwner(id cfs.SessionID, i cfs.Ino, kind cfs.LockKind, owner uint64) {
	a, since := absenceTable{lt.command}, lt.absence(id).Since
	if since == 0 || normalizeLock(&cfs.Lock{Kind: kind}) != cfs.KindOK {
		return
	}
	first := schema.LockKey(i, &cfs.Lock{Kind: kind, Session: id, Owner: owner})
	prefix := first[:len(first)-8] // without the start of the range
	keys, _ := lt.FirstKeys(first, schema.After(prefix), MaxInodeLocks+cfs.MaxLeasedLocks)
	if len(keys) == 0 {
		return // Another waiter was first.
	}
	for _, k := range keys {
		_, l := schema.LockOfKey(k)
		lt.remove(i, &l)
	}
	lt.AddCounter(schema.Locks, -uint64(len(keys)))
	a.noteBroken(id, cfs.OwnerClaimID(i, kind, owner))
	a.markTouched(id, since, fenceID(cfs.LockClaimID(i, kind)))
	a.markTouched(id, since, lockBroken)
}

// applyFenceStep executes cfs.ReplayFence or cfs.ReplayAdmitFenced.
func (a absenceTable) applyFenceStep(asked ops.Replay, r Replay, suspended bool) cfs.Kind {
	switch {
	case !a.features().contained || !asked.Claims.Valid():
		return cfs.Invalid
	case suspended || r.Absence == 0:
		return cfs.Busy
	case asked.Step == cfs.ReplayFence:
		a.noteReturn(asked)
		for id := range asked.Claims.All() {
			if a.touched(asked.Session, r.Since, id) {
				a.markTouched(asked.Session, r.Since, fenceID(id))
			}
		}
		return cfs.KindOK
	case asked.LogIndex <= r.Absence: // The client's list is from before the last suspension.
		return cfs.Busy
	// Committed claims no longer count. The client is in contact, and an "rm -r" of its files would
	// otherwise keep it out for as long as that runs.
	case a.touchedAny(asked.Session, r.Since, asked.Claims), a.lastRetaken(asked.Session) > asked.LogIndex:
		return cfs.Conflict
	}
	a.Delete(schema.TouchedKey(asked.Session, r.Since, lockBroken))
	r.Admitted = true
	a.put(asked.Session, r)
	return cfs.KindOK
}

// clearBroken deletes the rows that a session no longer needs, and reports whether none is left.
// Those of users last as long as the session, because a claim can break before an absence begins.
func (a absenceTable) clearBroken(id cfs.SessionID) bool {
	if !a.features().contained || a.absence(id).Since != 0 {
		return true
	}
	from := uint64(0)
	if _, open := a.Get(schema.SessionKey(id)); open {
		from = firstOwnerID
	} else if !(removedClaims{a}).clear(id) {
		return false
	}
	return a.deleteRange(schema.BrokenKey(id, from), schema.BrokenKey(id+1, 0))
}

// writesFencedFile reports whether op changes the content of a file whose lock the session has
// lost.
func (c lateCheck) writesFencedFile(op *cfs.Op) bool {
	writes := op.Kind == cfs.OpWrite || op.Kind == cfs.OpSetAttr && op.Mask&cfs.SetSize != 0
	fenced := func(kind cfs.LockKind) bool {
		return c.touched(c.sess, c.since, fenceID(cfs.LockClaimID(op.Ino, kind)))
	}
	return writes && c.features().contained && (fenced(cfs.LockPosix) || fenced(cfs.LockFlock))
}
