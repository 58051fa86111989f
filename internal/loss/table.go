package loss

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/invariants"
)

const (
	// MaxEntries bounds the entries of a Ledger, apart from incomplete files. It is above what one
	// incident can lose. Beyond it, the older half is evicted.
	MaxEntries = 1 << 18
	// maxSeen bounds the pairs of an entry and a job that has had its error. Beyond it, errors repeat.
	maxSeen = 1 << 16
)

// Scope is what an Entry applies to. Logs store the values.
type Scope uint8

const (
	// ScopeInode is a file or directory that has lost a change.
	ScopeInode Scope = iota
	// ScopeDir is a directory in which a marker could follow a loss. ID 0 has the last such loss.
	ScopeDir
	// ScopeMount is the mount, if it has lost anything. Its ID is 0.
	ScopeMount
	// ScopeWriter is a control group that has lost a closed file. ID 0 stands for unknown writers.
	ScopeWriter
	// ScopeTold is a job that has had an error. It knows of the losses with a lower Serial.
	ScopeTold
	// ScopeNames is an inode whose name or entries have lost a change, which each descriptor that was
	// open then reports. ID 0 stands for the evicted ones.
	ScopeNames
	scopes
)

// Key names an Entry.
type Key struct {
	Scope Scope
	ID    uint64
	// User is the user whose calls the entry concerns, or cfs.AnyUser.
	User cfs.User
}

// Entry is a row of the Ledger. Later releases decode it from JSON, so its field names are fixed.
type Entry struct {
	Key
	Serial uint64    // orders the entries
	Ticks  uint64    `json:",omitzero"` // the time of the loss, for Caller.Job
	At     time.Time `json:"-"`
	// Cause is nil if the change was lost with an earlier process.
	Cause error `json:"-"`
	// Parent is the directory above that of a ScopeDir, or 0.
	Parent cfs.Ino `json:",omitzero"`
	// Incomplete is set for a file that has lost data, and had never been synced. MtimeNS is its mtime
	// at that time.
	Incomplete bool  `json:",omitzero"`
	MtimeNS    int64 `json:",omitzero"`
	// Seen has the jobs that have had the entry's error. Only Ledger.Entries and Ledger.Load use it.
	Seen []Job `json:",omitempty"`
}

// Journal keeps a Ledger's entries in memory that outlives the process. Its methods must not block.
// They return the ID of a record, or 0 if there is no room.
type Journal interface {
	AddLoss(e *Entry) uint32
	AddSeen(loss uint32, job Job) uint32
	RemoveLoss(record uint32)
}

// noJournal is the Journal of a client that nothing succeeds after a crash.
type noJournal struct{}

func (noJournal) AddLoss(*Entry) uint32      { return 0 }
func (noJournal) AddSeen(uint32, Job) uint32 { return 0 }
func (noJournal) RemoveLoss(uint32)          {}

// subject is a Key without its user.
type subject struct {
	scope Scope
	id    uint64
}

// row is a stored Entry, which never changes, and its records in the Journal.
type row struct {
	Entry
	record  uint32
	seen    map[Job]uint32
	removed bool
}

// table stores the rows of a Ledger, whose mutex guards it.
type table struct {
	journal Journal
	rows    map[subject][]*row // one for each user
	// evictable counts the rows other than incomplete files, and seen the jobs in all rows.
	evictable, seen int
}

// get returns the row with a key, or nil.
func (t *table) get(k Key) *row {
	for _, r := range t.rows[subject{k.Scope, k.ID}] {
		if r.User == k.User {
			return r
		}
	}
	return nil
}

// concerning returns the rows of a subject that apply to a user's calls.
func (t *table) concerning(u cfs.User, scope Scope, id uint64) (rows []*row) {
	for _, r := range t.rows[subject{scope, id}] {
		if r.User.MayBe(u) {
			rows = append(rows, r)
		}
	}
	return rows
}

// put adds or replaces an entry.
func (t *table) put(e Entry) {
	r := &row{Entry: e}
	r.Seen = nil
	// The new record comes first, so that a crash in between leaves one of the two.
	r.record = t.journal.AddLoss(&r.Entry)
	t.remove(t.get(e.Key))
	s := subject{e.Scope, e.ID}
	t.rows[s] = append(t.rows[s], r)
	for _, job := range e.Seen {
		t.markSeen(r, job)
	}
	if !e.Incomplete {
		t.evictable++
	}
	if t.evictable > MaxEntries {
		t.evict()
	}
}

// remove deletes a row, unless it is nil.
func (t *table) remove(r *row) {
	if r == nil {
		return
	}
	for _, record := range r.seen { // They refer to r.record, which may be reused.
		t.journal.RemoveLoss(record)
	}
	t.journal.RemoveLoss(r.record)
	s := subject{r.Scope, r.ID}
	t.rows[s] = slices.DeleteFunc(t.rows[s], func(other *row) bool { return other == r })
	if len(t.rows[s]) == 0 {
		delete(t.rows, s)
	}
	if !r.Incomplete {
		t.evictable--
	}
	t.seen -= len(r.seen)
	invariants.Check(!r.removed && t.evictable >= 0 && t.seen >= 0, "loss %v was removed twice", r.Key)
	r.removed = true
}

// markSeen records that a job gets the error of a row, and reports whether it had not yet.
func (t *table) markSeen(r *row, job Job) bool {
	if _, seen := r.seen[job]; seen {
		return false
	}
	if t.seen < maxSeen && !r.removed {
		if r.seen == nil {
			r.seen = map[Job]uint32{}
		}
		r.seen[job] = t.journal.AddSeen(r.record, job)
		t.seen++
	}
	return true
}

// all returns the rows, oldest first.
func (t *table) all() []*row {
	all := slices.Concat(slices.Collect(maps.Values(t.rows))...)
	slices.SortFunc(all, func(a, b *row) int {
		return cmp.Or(cmp.Compare(a.Serial, b.Serial), cmp.Compare(a.Scope, b.Scope), cmp.Compare(a.ID, b.ID), cmp.Compare(a.User, b.User))
	})
	return all
}

// evict removes half of the rows. Those of inodes go first, oldest first: one user's large losses
// must not displace the few rows that stop another job's marker.
func (t *table) evict() {
	all := t.all()
	var lastNames *row
	for _, inodesOnly := range [...]bool{true, false} {
		for _, r := range all {
			ofInode := r.Scope == ScopeInode || r.Scope == ScopeNames
			if t.evictable <= MaxEntries/2 || r.removed || r.Incomplete || inodesOnly && !ofInode {
				continue
			}
			if r.Scope == ScopeNames {
				lastNames = r
			}
			t.remove(r)
		}
	}
	if lastNames != nil {
		e := lastNames.Entry
		e.Key = Key{Scope: ScopeNames}
		t.put(e)
	}
}
