package loss

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/invariants"
)

// MaxEntries bounds the entries of a Ledger, apart from stops and incomplete files. It is above
// what one incident can lose. Beyond it, the older half is evicted.
const MaxEntries = 1 << 18

// Scope is what an Entry applies to. Logs store the values.
type Scope uint8

const (
	// ScopeFile is a file that has lost data. Its Writer is the zero value.
	ScopeFile Scope = 0
	// ScopeNames is an inode whose name, entries or attributes have lost a user's change, which each
	// descriptor that was open then reports. ID 0 stands for the evicted ones.
	ScopeNames Scope = 5
	// ScopeStop is a stopped job. Its ID is 0.
	ScopeStop Scope = 6
	// ScopeLostBy is a writer whose change of an inode was lost, and who may clear that loss.
	ScopeLostBy Scope = 7
	// ScopeFreed is a user who has cleared the stop of an unknown writer. Its ID is 0.
	ScopeFreed Scope = 8

	// Only releases 0.4.0 and 0.5.0 write these, and scope 2; see upgrade.
	scopeDir    Scope = 1
	scopeWriter Scope = 3 // Its ID is a Writer.Group.
	scopeTold   Scope = 4
)

// Key names an Entry.
type Key struct {
	Scope Scope
	ID    uint64
	Writer
}

// Entry is a row of the Ledger. Later releases decode it from JSON, so its field names are fixed.
type Entry struct {
	Key
	Serial uint64    // orders the entries
	Ticks  uint64    `json:",omitzero"` // the time of the loss
	At     time.Time `json:"-"`
	// Cause is nil if it did not outlive an earlier process.
	Cause error `json:"-"`
	// Incomplete is set for a file that has lost data, and had never been synced. MtimeNS is its mtime
	// at that time.
	Incomplete bool  `json:",omitzero"`
	MtimeNS    int64 `json:",omitzero"`
	// Seen has the jobs to which release 0.4.0 or 0.5.0 has reported the loss. Only Load uses it.
	Seen []uint32 `json:",omitempty"`

	// These are of a stop; see Stop.
	Unseen, Ended bool           `json:",omitzero"`
	Volumes       []cfs.VolumeID `json:",omitempty"`
	// A successor finds these out again.
	dormant   bool
	refusedAt time.Time
}

// isEvictable reports whether the entry counts towards MaxEntries.
func (e *Entry) isEvictable() bool {
	return !e.Incomplete && e.Scope != ScopeStop && e.Scope != ScopeFreed
}

// Journal keeps a Ledger's entries in memory that outlives the process. Its methods must not block.
type Journal interface {
	// AddLoss returns the ID of a new record, or 0 if there is no room.
	AddLoss(e *Entry) uint32
	RemoveLoss(record uint32)
}

// noJournal is the Journal of a client that nothing succeeds after a crash.
type noJournal struct{}

func (noJournal) AddLoss(*Entry) uint32 { return 0 }
func (noJournal) RemoveLoss(uint32)     {}

// subject is a Key without its writer.
type subject struct {
	scope Scope
	id    uint64
}

// row is a stored Entry, and its record in the Journal.
type row struct {
	Entry
	record  uint32
	removed bool
}

// table stores the rows of a Ledger, whose mutex guards it.
type table struct {
	journal   Journal
	rows      map[subject][]*row // one for each writer, oldest first
	evictable int
}

// get returns the row with a key, or nil.
func (t *table) get(k Key) *row {
	for _, r := range t.rows[subject{k.Scope, k.ID}] {
		if r.Writer == k.Writer {
			return r
		}
	}
	return nil
}

// of returns the rows of a subject, in a slice that belongs to the caller.
func (t *table) of(scope Scope, id uint64) []*row { return slices.Clone(t.rows[subject{scope, id}]) }

// put adds or replaces an entry.
func (t *table) put(e Entry) {
	r := &row{Entry: e}
	// The new record comes first, so that a crash in between leaves one of the two.
	r.record = t.journal.AddLoss(&r.Entry)
	t.remove(t.get(e.Key))
	s := subject{e.Scope, e.ID}
	t.rows[s] = append(t.rows[s], r)
	if e.isEvictable() {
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
	t.journal.RemoveLoss(r.record)
	s := subject{r.Scope, r.ID}
	t.rows[s] = slices.DeleteFunc(t.rows[s], func(other *row) bool { return other == r })
	if len(t.rows[s]) == 0 {
		delete(t.rows, s)
	}
	if r.isEvictable() {
		t.evictable--
	}
	invariants.Check(!r.removed && t.evictable >= 0, "loss %v was removed twice", r.Key)
	r.removed = true
}

func (t *table) removeAll(rows []*row) {
	for _, r := range rows {
		t.remove(r)
	}
}

// all returns the rows, oldest first.
func (t *table) all() []*row {
	all := slices.Concat(slices.Collect(maps.Values(t.rows))...)
	// The sort is stable, because the rows of one subject may differ only in their writers.
	slices.SortStableFunc(all, func(a, b *row) int {
		return cmp.Or(cmp.Compare(a.Serial, b.Serial), cmp.Compare(a.Scope, b.Scope), cmp.Compare(a.ID, b.ID))
	})
	return all
}

// evict removes the older half of the evictable rows.
func (t *table) evict() {
	var lastNames *row
	for _, r := range t.all() {
		if t.evictable <= MaxEntries/2 || !r.isEvictable() {
			continue
		}
		if r.Scope == ScopeNames {
			lastNames = r
		}
		t.remove(r)
	}
	if lastNames != nil {
		e := lastNames.Entry
		e.Key = Key{Scope: ScopeNames}
		t.put(e)
	}
}
