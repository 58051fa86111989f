package loss

import (
	"cmp"
	"errors"
	"slices"
	"time"

	"github.com/claudefs/claudefs/cfs"
)

// Call is a kind of call that could present a lost change as complete.
type Call uint8

const (
	// NewName adds a name to a directory.
	NewName Call = iota
	// RemoveName removes a name, as a move does after its copy.
	RemoveName
	// SyncTree is an fsync of a directory, which a program takes to cover the files that it has
	// closed.
	SyncTree
	// Publish is an fsync, a rename or a link of an inode.
	Publish
	// SyncFS is syncfs(2). Its inode is 0.
	SyncFS
)

// maxDepth bounds a walk along Entry.Parent. Renames between losses can leave a cycle.
const maxDepth = 256

var errEarlierProcess = errors.New("the mount's previous daemon has exited")

// Check returns the error with which a call on an inode must fail, or nil. The caller's job knows
// of the loss afterwards. A call that fails for the same loss in another way must still be checked,
// or its job would get a second error.
func (l *Ledger) Check(c Caller, call Call, i cfs.Ino) error {
	if l.Version() == 0 {
		return nil
	}
	var found *row
	switch call {
	case Publish:
		found = l.takeUnseen(c, l.concerning(c.User(), ScopeInode, uint64(i)))
		if found != nil && l.OnPublishRefused != nil {
			l.OnPublishRefused(i, found.At)
		}
	case SyncFS:
		found = l.takeUnseen(c, l.concerning(c.User(), ScopeMount, 0))
	case RemoveName: // It leaves the marker's error, because scripts ignore those of "rm -f".
		found = l.findUntold(c, l.whileStalled(c, ScopeDir), false)
	case SyncTree:
		found = l.findUntold(c, l.concerning(c.User(), ScopeDir, uint64(i)), true)
	case NewName:
		found = l.findUntold(c, l.beforeMarker(c, i), true)
	}
	if found == nil {
		return nil
	}
	return cfs.Errorf("commit", cfs.IO, "an earlier change was lost: %w", cmp.Or(found.Cause, errEarlierProcess))
}

// RefusesName reports whether Check would refuse a new name in a directory. It changes nothing.
func (l *Ledger) RefusesName(c Caller, dir cfs.Ino) bool {
	return l.Version() != 0 && l.findUntold(c, l.beforeMarker(c, dir), false) != nil
}

// beforeMarker returns the losses that a caller's new name in a directory could mark as complete.
func (l *Ledger) beforeMarker(c Caller, dir cfs.Ino) []*row {
	rows := slices.Concat(l.concerning(c.User(), ScopeDir, uint64(dir)), l.whileStalled(c, ScopeWriter))
	if w := c.Writer(); w.isKnown() {
		rows = append(rows, l.concerning(w.User, ScopeWriter, uint64(w.Group))...)
	}
	return rows
}

// takeUnseen returns one of the rows whose error the caller's job has not had, or nil. It has had
// them all afterwards.
func (l *Ledger) takeUnseen(c Caller, rows []*row) (found *row) {
	jobs := jobsOf(c, rows)
	l.mu.Lock()
	defer l.mu.Unlock()
	for i, r := range rows {
		if l.table.markSeen(r, jobs[i]) {
			found = r
			l.tellLocked(c.User(), jobs[i])
		}
	}
	return found
}

// findUntold returns one of the rows that is newer than the last error of the caller's job, or nil.
// If tell is set, the job is about to get an error.
func (l *Ledger) findUntold(c Caller, rows []*row, tell bool) (found *row) {
	jobs := jobsOf(c, rows)
	l.mu.Lock()
	defer l.mu.Unlock()
	for i, r := range rows {
		if l.knowsLocked(c.User(), jobs[i], r) {
			continue
		}
		found = r
		switch {
		case !tell:
		case jobs[i] == HiddenJobs:
			l.tellHiddenLocked(r)
		default:
			l.tellLocked(c.User(), jobs[i])
		}
	}
	return found
}

func jobsOf(c Caller, rows []*row) (jobs []Job) {
	for _, r := range rows {
		job := c.Job(r.Ticks)
		switch {
		case job == HiddenJobs || job&Detached == 0:
		case r.Scope == ScopeWriter && r.ID != 0:
			job &^= Detached
		default:
			job = LaterSessions
		}
		jobs = append(jobs, job)
	}
	return jobs
}

// knowsLocked reports whether a job's markers may follow a loss.
func (l *Ledger) knowsLocked(u cfs.User, job Job, r *row) bool {
	if _, seen := r.seen[job]; seen || job == LaterSessions {
		return true
	}
	return slices.ContainsFunc(l.table.concerning(u, ScopeTold, uint64(job)), func(told *row) bool { return told.Serial >= r.Serial })
}

// tellLocked records that a job knows of all losses so far.
func (l *Ledger) tellLocked(u cfs.User, job Job) {
	if job != HiddenJobs && job != LaterSessions {
		l.table.put(Entry{Key: Key{ScopeTold, uint64(job), u}, Serial: l.Version()})
	}
}

// tellHiddenLocked records that a hidden caller has had the error of a directory. The next one may
// belong to another job, so that counts only for this directory and for those above it.
func (l *Ledger) tellHiddenLocked(r *row) {
	for depth := 0; r != nil && r.ID != 0 && depth < maxDepth; depth++ {
		l.table.markSeen(r, HiddenJobs)
		r = l.table.get(Key{ScopeDir, uint64(r.Parent), r.User})
	}
}

const (
	// stalledAfter is the time from which a query counts as held up by an outage.
	stalledAfter = time.Second
	// stallGrace is how long after such a query its system call may still go on.
	stallGrace = time.Second
)

// stalls is the time from the start of the recent stalled queries to the end of their grace.
//
// A system call resolves its path first, so during an outage it waits in a query, and its change
// arrives after the loss. Nothing connects the two requests. The new names of known writers fail in
// any case. This covers removals, and the names of unknown writers in other directories.
type stalls struct{ since, until time.Time }

// NoteQuery records the end of a query that began at start.
func (l *Ledger) NoteQuery(start time.Time) {
	now := time.Now()
	if now.Sub(start) < stalledAfter {
		return
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if now.After(l.stalls.until) || start.Before(l.stalls.since) {
		l.stalls.since = start
	}
	l.stalls.until = now.Add(stallGrace)
}

// whileStalled returns the rows with ID 0 of a scope, if the call may have begun before their loss.
func (l *Ledger) whileStalled(c Caller, scope Scope) []*row {
	l.mu.Lock()
	defer l.mu.Unlock()
	if !time.Now().Before(l.stalls.until) {
		return nil
	}
	return slices.DeleteFunc(l.table.concerning(c.User(), scope, 0), func(r *row) bool { return r.Cause == nil || !r.At.After(l.stalls.since) })
}
