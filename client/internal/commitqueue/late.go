package commitqueue

import "time"

// lateGrace is how long after a stalled query its system call may still go on.
const lateGrace = time.Second

// lateCalls finds the changes of names that began before closed data was lost, but arrive later. A
// system call resolves its path first, so during an outage it waits in a query, and not at a gate.
type lateCalls struct {
	since, until time.Time // from the start of the recent stalled queries to the end of their grace
	lostAt       time.Time
	err          error // of the last loss
}

// check returns the error of a loss that a change of names may have followed.
func (l *lateCalls) check() error {
	if l.err != nil && l.lostAt.After(l.since) && time.Now().Before(l.until) {
		return l.err
	}
	return nil
}

// NoteQuery records the end of a query that began at start.
func (q *Queue) NoteQuery(start time.Time) {
	if time.Since(start) < maxLag {
		return
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	l, now := &q.late, time.Now()
	if now.After(l.until) || start.Before(l.since) {
		l.since = start
	}
	l.until = now.Add(lateGrace)
}
