package loss

import (
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/claudefs/claudefs/cfs"
)

// Ledger has the losses of a client and of its predecessors, and the jobs that know of them. It is
// safe for concurrent use. Its mutex comes after the client's, and before the Journal's.
type Ledger struct {
	// OnPublishRefused, if set before the first use, is called with no lock held when Check has
	// reported an inode's loss at a time.
	OnPublishRefused func(i cfs.Ino, lostAt time.Time)

	serial atomic.Uint64 // of the newest entry; changed under mu

	mu     sync.Mutex
	table  table
	stalls stalls
}

// NewLedger returns an empty ledger.
func NewLedger() *Ledger {
	return &Ledger{table: table{journal: noJournal{}, rows: map[subject][]*row{}}}
}

// Version changes with each loss. It is 0 until the first.
func (l *Ledger) Version() uint64 { return l.serial.Load() }

// Incident is a lost change.
type Incident struct {
	// Inodes are those that it would have changed.
	Inodes []cfs.Ino
	// Data is set if it is a change of a file, which concerns every user of that file. A change of
	// names concerns only the Writers.
	Data bool
	// Dirs are the directories in which a marker could follow it, from the lowest up.
	Dirs []cfs.Ino
	// Closed is set if no descriptor is left to report the loss. The Writers' markers then fail in
	// every directory.
	Closed bool
	// Writers is empty if they are unknown.
	Writers []Writer
	// Cause is nil if it was lost with an earlier process.
	Cause error
}

// Record adds a loss, which no job knows of yet.
func (l *Ledger) Record(in Incident) {
	l.mu.Lock()
	defer l.mu.Unlock()
	e := Entry{Serial: l.serial.Add(1), Ticks: Ticks(), At: time.Now(), Cause: in.Cause}
	put := func(k Key, parent cfs.Ino) {
		e := e
		e.Key, e.Parent = k, parent
		if old := l.table.get(k); old != nil {
			e.Incomplete, e.MtimeNS = old.Incomplete, old.MtimeNS
		}
		l.table.put(e)
	}
	if len(in.Writers) == 0 {
		in.Writers = []Writer{{}}
	}
	put(Key{ScopeMount, 0, cfs.UserOf(0)}, 0) // Root syncs on behalf of all users.
	for _, w := range in.Writers {
		put(Key{ScopeMount, 0, w.User}, 0)
		for _, i := range in.Inodes {
			if in.Data {
				put(Key{ScopeInode, uint64(i), cfs.AnyUser}, 0)
				continue
			}
			put(Key{ScopeInode, uint64(i), w.User}, 0)
			if in.Cause != nil {
				put(Key{ScopeNames, uint64(i), w.User}, 0)
			}
		}
		var parent cfs.Ino
		for _, dir := range slices.Backward(in.Dirs) {
			put(Key{ScopeDir, uint64(dir), w.User}, parent)
			parent = dir
		}
		if in.Closed || len(in.Dirs) > 0 {
			put(Key{ScopeDir, 0, w.User}, 0)
		}
		if in.Closed && w.isKnown() {
			put(Key{ScopeWriter, uint64(w.Group), w.User}, 0)
		} else if in.Closed {
			put(Key{ScopeWriter, 0, w.User}, 0)
		}
	}
}

// NamesLost returns the cause of a loss of a user's change to an inode's name or entries since a
// time, even if a job has had its error. After very many losses it may return that of another
// inode.
func (l *Ledger) NamesLost(u cfs.User, i cfs.Ino, since time.Time) error {
	for _, r := range slices.Concat(l.concerning(u, ScopeNames, uint64(i)), l.concerning(u, ScopeNames, 0)) {
		if r.Cause != nil && !r.At.Before(since) {
			return r.Cause
		}
	}
	return nil
}

// concerning is table.concerning for a caller that does not hold the mutex.
func (l *Ledger) concerning(u cfs.User, scope Scope, id uint64) []*row {
	if l.Version() == 0 {
		return nil
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.table.concerning(u, scope, id)
}

// Has reports whether an inode has lost a change.
func (l *Ledger) Has(i cfs.Ino) bool {
	return len(l.concerning(cfs.AnyUser, ScopeInode, uint64(i))) > 0
}

// Incomplete reports whether a file has lost data and had never been synced, and returns its mtime
// at that time.
func (l *Ledger) Incomplete(i cfs.Ino) (mtimeNS int64, incomplete bool) {
	for _, r := range l.concerning(cfs.AnyUser, ScopeInode, uint64(i)) {
		if r.Incomplete {
			return r.MtimeNS, true
		}
	}
	return 0, false
}

// SetIncomplete sets the results of Incomplete for a file whose loss has been recorded.
func (l *Ledger) SetIncomplete(i cfs.Ino, mtimeNS int64, incomplete bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if r := l.table.get(Key{Scope: ScopeInode, ID: uint64(i)}); r != nil {
		e := r.Entry
		e.MtimeNS, e.Incomplete = mtimeNS, incomplete
		l.table.put(e)
	}
}

// Forget ends the loss of a file that has been emptied or deleted.
func (l *Ledger) Forget(i cfs.Ino) {
	if l.Version() == 0 {
		return
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, r := range l.table.concerning(cfs.AnyUser, ScopeInode, uint64(i)) {
		l.table.remove(r)
	}
}

// Entries returns all entries, oldest first.
func (l *Ledger) Entries() (entries []Entry) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, r := range l.table.all() {
		e := r.Entry
		e.Seen = slices.Sorted(maps.Keys(r.seen))
		entries = append(entries, e)
	}
	return entries
}

// Load adds the entries of a predecessor, apart from those that the ledger already has.
func (l *Ledger) Load(entries []Entry) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, e := range entries {
		if old := l.table.get(e.Key); e.Scope >= scopes || old != nil && old.Serial >= e.Serial {
			continue
		}
		l.serial.Store(max(l.serial.Load(), e.Serial, 1))
		l.table.put(e)
		if e.Scope != ScopeDir || e.ID != 0 {
			continue
		}
		// Release 0.4.0 lists the jobs here that know of all losses.
		for _, job := range e.Seen {
			l.table.put(Entry{Key: Key{ScopeTold, uint64(job), e.User}, Serial: e.Serial})
		}
	}
}

// SetJournal records the current and all later entries in j.
func (l *Ledger) SetJournal(j Journal) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.table.journal = j
	for _, r := range l.table.all() {
		r.record = j.AddLoss(&r.Entry)
		for job := range r.seen {
			r.seen[job] = j.AddSeen(r.record, job)
		}
	}
}
