package fsm

import (
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/ops"
	"github.com/claudefs/claudefs/raftmeta/fsm/internal/schema"
	"github.com/claudefs/claudefs/raftmeta/fsm/internal/txn"
)

// Replay is the record of a session whose client can replay after an absence.
type Replay = schema.Replay

// ReadReplay returns the record of a session, and false if its client cannot replay.
func ReadReplay(r Reader, id cfs.SessionID) (Replay, bool, error) {
	t := inspect(r)
	record, ok := t.replay(id)
	return record, ok, t.Err()
}

func (vw *view) replay(id cfs.SessionID) (Replay, bool) {
	return txn.Load(&vw.View, schema.ReplayKey(id), schema.DecodeReplay)
}

// absence returns the record of a session if it is absent, and otherwise the zero value.
func (vw *view) absence(id cfs.SessionID) Replay {
	if id == 0 || vw.features().watermark == 0 {
		return Replay{}
	}
	if r, _ := vw.replay(id); r.Absence != 0 {
		return r
	}
	return Replay{}
}

// absenceTable begins and ends absences (see cfs.ReplayStep), and records what other sessions
// change meanwhile.
type absenceTable struct{ *command }

func (a absenceTable) put(id cfs.SessionID, r Replay) {
	a.Put(schema.ReplayKey(id), a.Encode().Replay(r))
}

// begin starts an absence, if the session can replay.
func (a absenceTable) begin(id cfs.SessionID) {
	r, ok := a.replay(id)
	if !ok {
		return
	}
	if r.Since == 0 {
		r.Since = a.Index
		a.AddCounter(schema.Absences, 1)
	}
	r.Absence, r.Admitted = a.Index, false
	a.put(id, r)
	a.raiseWatermark()
}

// raiseWatermark has the changes recorded of all inodes that exist now.
func (a absenceTable) raiseWatermark() {
	a.SetCounter(schema.Watermark, a.Index)
	a.features().watermark = a.Index
}

// apply executes an OpReplay, apart from the steps that take something from a suspended session.
func (a absenceTable) apply(asked ops.Replay) cfs.Kind {
	r, enabled := a.replay(asked.Session)
	_, suspended := a.Get(schema.SuspensionKey(asked.Session))
	switch asked.Step {
	case cfs.ReplayEnable:
		if !enabled {
			a.put(asked.Session, Replay{})
		}
	case cfs.ReplayDisable:
		if r.Absence != 0 {
			return cfs.Conflict
		}
		a.remove(asked.Session)
	case cfs.ReplayAdmit:
		switch {
		case !asked.Claims.Valid():
			return cfs.Invalid
		case suspended || r.Absence == 0:
			return cfs.Busy
		case !r.Admitted && r.ClaimBroken > asked.LogIndex, a.touchedAny(asked.Session, r.Since, asked.Claims):
			return cfs.Conflict
		case a.features().contained && a.touched(asked.Session, r.Since, lockBroken):
			return cfs.Conflict
		}
		a.noteReturn(asked)
		r.Admitted = true
		a.put(asked.Session, r)
	case cfs.ReplayFence, cfs.ReplayAdmitFenced:
		return a.applyFenceStep(asked, r, suspended)
	case cfs.ReplayEnd:
		// A client that asks for the end has nothing left that a retaken claim could have protected.
		wasAdmitted := r.Admitted || a.lastRetaken(asked.Session) > r.Absence
		if !wasAdmitted || r.Absence != asked.LogIndex {
			return cfs.Conflict
		}
		a.uncount()
		a.put(asked.Session, Replay{ClaimBroken: r.ClaimBroken})
		if !a.clearTouched(asked.Session) {
			a.Put(schema.EndedKey(asked.Session), []byte{schema.RecordVersion})
		}
	default:
		return cfs.Invalid
	}
	return cfs.KindOK
}

// remove deletes the record of a session.
func (a absenceTable) remove(id cfs.SessionID) {
	r, ok := a.replay(id)
	if r.Absence != 0 {
		a.uncount()
	}
	if ok {
		a.Delete(schema.ReplayKey(id))
	}
}

// uncount notes that an absence has ended.
func (a absenceTable) uncount() {
	if a.AddCounter(schema.Absences, ^uint64(0)); a.Counter(schema.Absences) > 0 {
		return
	}
	for _, name := range [...]string{schema.Absences, schema.Watermark, schema.ReadOnlyChanged} {
		a.Delete(schema.CounterKey(name))
	}
	a.features().watermark = 0
}

func (vw *view) touched(id cfs.SessionID, since, claimID uint64) bool {
	_, ok := vw.Get(schema.TouchedKey(id, since, claimID))
	return ok
}

func (a absenceTable) markTouched(id cfs.SessionID, since, claimID uint64) {
	a.Put(schema.TouchedKey(id, since, claimID), []byte{schema.RecordVersion})
}

func (a absenceTable) touchedAny(id cfs.SessionID, since uint64, claims ops.ClaimList) bool {
	for claim := range claims.All() {
		if a.touched(id, since, claim) {
			return true
		}
	}
	return false
}

// clearTouched deletes the rows of a session's past absences, and reports whether none is left.
func (a absenceTable) clearTouched(id cfs.SessionID) bool {
	if !a.features().replay {
		return true
	}
	end := schema.TouchedKey(id+1, 0, 0)
	if r := a.absence(id); r.Since != 0 {
		end = schema.TouchedKey(id, r.Since, 0)
	}
	return a.deleteRange(schema.TouchedKey(id, 0, 0), end) && a.clearBroken(id)
}

// deleteRange deletes as many rows as the command may, and reports whether none is left.
func (a absenceTable) deleteRange(from, end []byte) bool {
	keys, all := a.FirstKeys(from, end, a.reapable())
	for _, k := range keys {
		a.Delete(k)
	}
	a.reaped += len(keys)
	return all
}

// noteChange records that the command changes aspects of an inode, which the caller then stores.
// Nothing is recorded of an inode that no absent session can know.
func (a absenceTable) noteChange(n *schema.Inode, aspects ...schema.Aspect) {
	// A merge may bring a deleted inode back under its old number.
	if mark := a.features().watermark; mark == 0 || n.Born > mark && !a.merging {
		n.Changes = nil
		return
	}
	for _, aspect := range aspects {
		if n.Changes == nil {
			n.Changes = new(schema.Changes)
		}
		n.Changes.Aspects[aspect].Record(a.sess, a.Index)
	}
}

// entryChange is what a command does to a name.
type entryChange uint8

const (
	entryAdded entryChange = iota
	entryRemoved
	entryReplaced
	entryRenamedAway
)

// noteEntry records that the command changes an entry of dir, which the caller then stores.
// claimant is that of the old entry, or zero.
//
//	change                  another session's claim on the name
//	removed                 is remembered; below cfs.LevelSafeguards it breaks
//	added                   breaks if it was remembered
//	replaced, renamed away  breaks
func (a absenceTable) noteEntry(dir *schema.Inode, name string, change entryChange, claimant schema.Claimant) {
	if !a.features().replay {
		return
	}
	dir.Entries.Record(a.sess, unixSeconds(a.stamp))
	a.noteChange(dir, schema.Data)
	// The claimant may be cut off already, although it is not suspended yet.
	switch isOthers := claimant.Session != 0 && claimant.Session != a.sess; {
	case isOthers && change == entryRemoved && a.features().safeguards:
		removedClaims{a}.remember(dir.Ino, name, claimant, a.Index)
	case isOthers:
		a.breakClaim(claimant, a.Index)
	}
	if change == entryAdded || change == entryReplaced {
		removedClaims{a}.noteCreated(dir, name)
	}
	a.touch(dir, name, claimant.Session)
}

// breakClaim records that a claim was broken at a log index. It fences the claimant's user unless
// the client has heard of that index.
func (a absenceTable) breakClaim(by schema.Claimant, index uint64) {
	r, replays := a.replay(by.Session)
	if replays && r.ClaimBroken < index {
		r.ClaimBroken = index
		a.put(by.Session, r)
	}
	if replays && a.features().contained && a.brokenAt(by.Session, uint64(by.User)) < index {
		a.Put(schema.BrokenKey(by.Session, uint64(by.User)), a.Encode().Broken(index))
	}
}

// touch records a name for the absent sessions that had a directory's lease, and so may have
// claimed it, apart from one. The empty name stands for the removal of the directory.
func (a absenceTable) touch(dir *schema.Inode, name string, except cfs.SessionID) {
	for _, id := range [...]cfs.SessionID{dir.Owner, dir.Absentee()} {
		if id == a.sess || id == except {
			continue
		}
		if r := a.absence(id); r.Since != 0 {
			a.markTouched(id, r.Since, cfs.ClaimID(dir.Ino, name))
		}
	}
}

// vacate reports whether the session may acquire a directory that no present session has leased. It
// records an absent holder in the inode, which has room for one.
func (a absenceTable) vacate(dir *schema.Inode) bool {
	if a.since != 0 {
		return false
	}
	if a.absence(dir.Owner).Since == 0 {
		return true
	}
	if earlier := dir.Absentee(); earlier != dir.Owner && a.absence(earlier).Since != 0 {
		return false
	}
	if dir.Changes == nil {
		dir.Changes = new(schema.Changes)
	}
	dir.Changes.Absentee = dir.Owner
	return true
}

// rival returns another session that has changed the entries of dir within cfs.ContestTime, or 0.
func (a absenceTable) rival(dir *schema.Inode) cfs.SessionID {
	by, at := dir.Entries.Except(a.sess)
	if unixSeconds(a.stamp) > at+uint64(cfs.ContestTime/time.Second) {
		return 0
	}
	return by
}

func unixSeconds(ns int64) uint64 { return uint64(max(ns, 0) / int64(time.Second)) }

// setReadOnly sets schema.ReadOnly. A change of it keeps the absent sessions from replaying.
func (a absenceTable) setReadOnly(on bool) {
	if a.features().watermark != 0 && on != (a.Counter(schema.ReadOnly) != 0) {
		a.SetCounter(schema.ReadOnlyChanged, a.Index)
	}
	a.SetFlag(schema.ReadOnly, on)
}
