package loss

import (
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/claudefs/claudefs/cfs"
)

// Ledger has the losses of a client and of its predecessors. It is safe for concurrent use. Its
// mutex comes after the client's, and before the Journal's.
type Ledger struct {
	// OnSettled, if set before the first use, is called with no lock held when the loss of an inode
	// has ended, because it was cleared or the file was emptied.
	OnSettled func(cfs.Ino)

	// These change under mu. They let every call skip the mutex while nothing is lost.
	serial                 atomic.Uint64 // of the newest entry
	stopCount, unseenCount atomic.Int64

	stopsChanged chan struct{}

	mu     sync.Mutex
	policy Policy
	table  table
	notes  notes
	closed closedLosses
	survey func(Stop) JobState // nil if no front end watches the jobs
}

// NewLedger returns an empty ledger.
func NewLedger(p Policy) *Ledger {
	return &Ledger{policy: p, closed: closedLosses{}, stopsChanged: make(chan struct{}, 1), table: table{journal: noJournal{}, rows: map[subject][]*row{}}}
}

// SetPolicy replaces the policy. It must precede the first loss.
func (l *Ledger) SetPolicy(p Policy) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.policy = p
}

// Policy returns the current policy.
func (l *Ledger) Policy() Policy {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.policy
}

// unlock ends a critical section that may have added or removed stops.
func (l *Ledger) unlock() {
	l.countStopsLocked()
	l.mu.Unlock()
}

func (l *Ledger) countStopsLocked() {
	stops, unseen := l.table.rows[subject{scope: ScopeStop}], int64(0)
	for _, r := range stops {
		if r.Unseen {
			unseen++
		}
	}
	l.stopCount.Store(int64(len(stops)))
	l.unseenCount.Store(unseen)
}

// Version changes with each loss. It is 0 until the first.
func (l *Ledger) Version() uint64 { return l.serial.Load() }

// Kind is what an Incident has lost.
type Kind uint8

const (
	// Names is a change of directory entries, or of attributes other than the size.
	Names Kind = iota
	// Data is a change of a file's content, which concerns every user of that file.
	Data
)

// Incident is a lost change.
type Incident struct {
	Kind Kind
	// Inodes are those that it would have changed.
	Inodes []cfs.Ino
	// Writers is empty if they are unknown.
	Writers []Writer
	// Volumes are those that it would have changed.
	Volumes []cfs.VolumeID
	// Closed is set for data of a file that had been closed, which later changes of names follow.
	Closed bool
	Cause  error
}

// Record adds a loss, and stops the jobs of its writers.
func (l *Ledger) Record(in Incident) {
	if len(in.Writers) == 0 {
		in.Writers = []Writer{{}}
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	e := Entry{Serial: l.Version() + 1, Ticks: Ticks(), At: time.Now(), Cause: in.Cause}
	put := func(scope Scope, i cfs.Ino, w Writer) {
		e := e
		e.Key = Key{scope, uint64(i), w}
		if old := l.table.get(e.Key); old != nil {
			e.Incomplete, e.MtimeNS = old.Incomplete, old.MtimeNS
		}
		l.table.put(e)
	}
	for _, w := range in.Writers {
		if l.policy != StopNobody {
			stop := e
			stop.Volumes = in.Volumes
			l.stopLocked(w, stop)
		}
		if in.Closed {
			l.closed.add(w, e.At, in.Cause)
		}
		for _, i := range in.Inodes {
			if l.policy != StopNobody {
				put(ScopeLostBy, i, w)
			}
			if in.Kind == Names {
				put(ScopeNames, i, Writer{User: w.User})
			} else if l.policy == StopJobs {
				put(ScopeFile, i, Writer{})
			}
		}
	}
	// The version comes last. A caller reads it before its Check, and must not see the new version
	// without the stop.
	l.countStopsLocked()
	l.serial.Store(e.Serial)
}

// NamesLost returns the cause of a loss of a user's change to an inode's name, entries or
// attributes since a time, even if it has been cleared. After very many losses it may return that
// of another inode.
func (l *Ledger) NamesLost(u cfs.User, i cfs.Ino, since time.Time) error {
	if l.Version() == 0 {
		return nil
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, r := range slices.Concat(l.table.of(ScopeNames, uint64(i)), l.table.of(ScopeNames, 0)) {
		if r.User.MayBe(u) && r.Cause != nil && !r.At.Before(since) {
			return r.Cause
		}
	}
	return nil
}

// Entries returns all entries, oldest first.
func (l *Ledger) Entries() (entries []Entry) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, r := range l.table.all() {
		entries = append(entries, r.Entry)
	}
	return entries
}

// Load adds the entries of a predecessor, apart from those that the ledger already has.
func (l *Ledger) Load(entries []Entry) {
	l.mu.Lock()
	defer l.unlock()
	for _, e := range upgrade(entries) {
		if l.table.get(e.Key) == nil {
			l.serial.Store(max(l.serial.Load(), e.Serial, 1))
			l.table.put(e)
		}
	}
	l.signalStopsLocked()
}

// SetJournal records the current and all later entries in j.
func (l *Ledger) SetJournal(j Journal) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.table.journal = j
	for _, r := range l.table.all() {
		r.record = j.AddLoss(&r.Entry)
	}
}
