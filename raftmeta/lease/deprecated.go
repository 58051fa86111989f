package lease

import (
	"time"

	"github.com/claudefs/claudefs/cfs"
)

// Share notifies all other sessions that have an inode open that session id has opened it, if any
// of them may write. w waits for their answers.
//
// Deprecated: Use [Table.Opening], which does not ask the sessions that already know.
func (t *Table) Share(w *Wait, id cfs.SessionID, i cfs.Ino, now time.Duration) {
	e := t.keys[Key{Kind: Open, Ino: i}]
	o := opener{t: t, w: w, id: id, ino: i, e: e, writes: t.writes(id, e), now: now}
	needed, aware := o.holders()
	o.tellAll(needed)
	for _, h := range aware {
		o.tellHolder(h)
	}
	o.tellBroad()
}

// ChangeDelay returns an estimate of how long a queued session waits for its turn in a directory.
//
// Deprecated: Use [TimeSlices.Admit], which also queues the session.
func (s *TimeSlices) ChangeDelay(id cfs.SessionID, dir cfs.Ino) time.Duration {
	r := s.dirs[dir]
	if !r.isRotating() {
		return 0
	}
	return time.Duration(r.position(id)+1) * r.sliceLength()
}

// RecallDelay returns how long a session should wait before it recalls the exclusive lease of an
// inode. A session that is no member does not wait.
//
// Deprecated: Use [TimeSlices.Admit] and [TimeSlices.NoteRecall].
func (s *TimeSlices) RecallDelay(id cfs.SessionID, i cfs.Ino, now time.Duration) time.Duration {
	s.NoteRecall(id, i, now)
	_, timeout := s.Admit(id, i, now)
	return timeout
}
