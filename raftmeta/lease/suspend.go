package lease

import (
	"cmp"
	"iter"
	"maps"
	"slices"
	"time"

	"github.com/claudefs/claudefs/cfs"
)

// Written returns the inodes that a session may have open for writing, and whether those are all.
func (t *Table) Written(id cfs.SessionID) (inodes []cfs.Ino, complete bool) {
	s := t.sessions[id]
	if s == nil {
		return nil, true
	}
	t.backlog.work += len(s.written) / scansPerUnit
	return slices.Sorted(maps.Keys(s.written)), t.knowsWritten(s)
}

func (t *Table) knowsWritten(s *session) bool { return !s.writes && t.unattached[s.id] == nil }

// SuspendWritten is like Suspend with the result of Written, which it returns. A list of more than
// limit files is returned as empty and incomplete, although the table keeps them all.
func (t *Table) SuspendWritten(id cfs.SessionID, limit int) (inodes []cfs.Ino, complete bool) {
	s := t.sessions[id]
	if s == nil {
		return nil, true
	}
	if len(s.written) <= limit {
		inodes, complete = t.Written(id)
	}
	t.Suspend(id, nil, t.knowsWritten(s))
	return inodes, complete
}

// Suspend drops the read leases of a silent session, and replaces its open files with a result of
// Written, which may come from an earlier leader. The session reports the other files again when it
// adopts its next epoch.
func (t *Table) Suspend(id cfs.SessionID, written []cfs.Ino, complete bool) {
	s := t.sessions[id]
	if s == nil {
		return
	}
	s.suspended = true
	t.void(s)
	t.renew(s)
	s.missedShare = true // Without their records, no open of its files waits for it.
	t.sweepOpens(s, t.seq, func(h *hold) {
		if h.writes {
			h.setActive(true)
		} else {
			t.drop(h)
		}
	})
	delete(t.unattached, id)
	t.setBroad(s, !complete, !complete)
	for _, i := range written {
		t.addOpen(s, i, true, unaware)
	}
}

// SetAbsent records whether a session has an absence, as of a suspension or of its end. While it
// has, the state machine checks what it has buffered, so no request waits for that: it has no
// exclusive or range lease, and counts as a writer only of what it opens or reports afterwards.
func (t *Table) SetAbsent(id cfs.SessionID, absent bool) {
	s := t.sessions[id]
	if s == nil {
		return
	}
	if s.absent = absent; !absent {
		return
	}
	for i := range s.ranged {
		t.Ranges.Return(id, i)
	}
	t.setBroad(s, t.broad.has(s), false)
	t.seq++
	s.absentAt = t.seq
	t.sweepRecalls(s)
	t.sweepOpens(s, s.absentAt, func(h *hold) { t.setOpen(h, false, unaware) })
	t.audit()
}

// takeBack handles an open of a file that an absent session may have open. A writer need not share
// the file with a client that may never return.
func (t *Table) takeBack(s *session, i cfs.Ino, byWriter bool) {
	if h := s.opens[t.keys[Key{Kind: Open, Ino: i}]]; h != nil && byWriter {
		t.drop(h)
	}
}

// SkipSyncs lets the waits for a session's Sync end without an answer.
func (t *Table) SkipSyncs(id cfs.SessionID) {
	for r := range t.awaited(id) {
		if r.Key.Kind == Sync {
			t.done(r)
		}
	}
}

// Contested reports whether another client waits for something that the session keeps until it
// answers or ends.
func (t *Table) Contested(id cfs.SessionID) bool {
	for r := range t.awaited(id) {
		if !r.lapses() && slices.ContainsFunc(r.waits, func(w *Wait) bool { return !w.Background }) {
			return true
		}
	}
	return false
}

// Overdue returns the inode of a recall from before the given time that a request still waits for,
// or 0.
func (t *Table) Overdue(id cfs.SessionID, before time.Duration) cfs.Ino {
	for r := range t.awaited(id) {
		if r.at < before {
			return cmp.Or(r.Key.Ino, cfs.RootIno) // A Sync is about the whole tree.
		}
	}
	return 0
}

// Recalled yields the sessions that have recalls, in no particular order.
func (t *Table) Recalled() iter.Seq[cfs.SessionID] { return maps.Keys(t.recalled) }

// awaited yields the session's recalls that have waiters, oldest first.
func (t *Table) awaited(id cfs.SessionID) iter.Seq[*Recall] {
	return func(yield func(*Recall) bool) {
		if s := t.sessions[id]; s != nil {
			for r := s.first; r != nil && (len(r.waits) == 0 || r.obsolete() || yield(r)); r = r.later {
			}
		}
	}
}
