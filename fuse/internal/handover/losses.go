package handover

import (
	"sync"

	"github.com/claudefs/claudefs/cfs"
)

// maxReports bounds the pairs of a loss and a job that has seen it. Beyond it, errors repeat.
const maxReports = 1 << 16

// Scope is what a loss applies to. The values are part of the log's format.
type Scope uint8

const (
	// ScopeInode is a file or directory that has lost a change.
	ScopeInode Scope = iota
	// ScopeNames is a directory in which a new name could mark a lost change as complete. ID 0
	// stands for all of them, because a job gets only one such error.
	ScopeNames
	// ScopeMount is the mount, if it has lost anything.
	ScopeMount
	scopes
)

// LossKey names a loss. ID is an inode or 0, according to Scope.
type LossKey struct {
	Scope Scope
	ID    uint64
}

// InodeKey returns the key of an inode's loss.
func InodeKey(i cfs.Ino) LossKey { return LossKey{ScopeInode, uint64(i)} }

// NamesKey returns the key of a ScopeNames loss.
func NamesKey(dir cfs.Ino) LossKey { return LossKey{ScopeNames, uint64(dir)} }

// MountKey returns the key of the mount's loss.
func MountKey() LossKey { return LossKey{Scope: ScopeMount} }

// Loss describes changes that were lost with a daemon.
type Loss struct {
	// Ticks is the time of the recovery, in the unit of the start times in /proc/PID/stat.
	Ticks uint64
	// Incomplete is set for a file that has lost data, and had never been synced.
	Incomplete bool
	// MtimeNS is the mtime of an incomplete file at the recovery.
	MtimeNS int64
}

// Job identifies the processes that see an error once between them.
type Job uint32

// Losses has the losses of all recoveries of a mount, and the jobs that have seen them. Its size is
// that of the logs that it was read from. It is safe for concurrent use.
type Losses struct {
	// UnknownPast is set if an earlier daemon of the mount did not record its changes.
	UnknownPast bool

	mu      sync.RWMutex
	log     *Log
	all     [scopes]map[uint64]*lossEntry
	reports int
}

type lossEntry struct {
	Loss
	slot     Slot
	reported map[Job]Slot
}

// NewLosses returns an empty table.
func NewLosses() *Losses { return &Losses{all: [scopes]map[uint64]*lossEntry{{}, {}, {}}} }

// Losses returns the losses that the daemon knew of.
func (s *Snapshot) Losses() *Losses {
	t := NewLosses()
	t.UnknownPast = !s.isComplete() || s.flags&flagUnknownPast != 0
	bySlot := map[Slot]*lossEntry{}
	for slot, r := range s.all(kindLoss) {
		e := &lossEntry{Loss: Loss{r.ID, r.Marked, int64(r.Extra)}, reported: map[Job]Slot{}}
		if Scope(r.Mode) < scopes {
			t.all[r.Mode][uint64(r.Ino)], bySlot[slot] = e, e
		}
	}
	for _, r := range s.all(kindReported) {
		if e := bySlot[Slot(r.Arg)]; e != nil && t.reports < maxReports {
			e.reported[Job(r.ID)] = 0
			t.reports++
		}
	}
	return t
}

// SetLog records the current and all later losses in l.
func (t *Losses) SetLog(l *Log) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.log = l; t.UnknownPast {
		l.update(func() { l.mapping[flagsAt] |= flagUnknownPast })
	}
	for scope, entries := range t.all {
		for id, e := range entries {
			t.logLocked(LossKey{Scope(scope), id}, e)
			for job := range e.reported {
				t.logReportLocked(e, job)
			}
		}
	}
}

func (t *Losses) logLocked(key LossKey, e *lossEntry) {
	e.slot = t.log.add(record{
		Kind: kindLoss, Mode: uint8(key.Scope), Ino: cfs.Ino(key.ID),
		Marked: e.Incomplete, ID: e.Ticks, Extra: uint64(e.MtimeNS),
	})
}

func (t *Losses) logReportLocked(e *lossEntry, job Job) {
	e.reported[job] = t.log.add(record{Kind: kindReported, Arg: uint32(e.slot), ID: uint64(job)})
}

// Get returns a loss, and reports whether there is one.
func (t *Losses) Get(key LossKey) (Loss, bool) {
	t.mu.RLock()
	defer t.mu.RUnlock()
	if e := t.all[key.Scope][key.ID]; e != nil {
		return e.Loss, true
	}
	return Loss{}, false
}

// Any reports whether there is a loss.
func (t *Losses) Any() bool {
	t.mu.RLock()
	defer t.mu.RUnlock()
	return len(t.all[ScopeInode])+len(t.all[ScopeNames])+len(t.all[ScopeMount]) > 0
}

// Keys returns the keys of the losses of one scope.
func (t *Losses) Keys(scope Scope) (keys []LossKey) {
	t.mu.RLock()
	defer t.mu.RUnlock()
	for id := range t.all[scope] {
		keys = append(keys, LossKey{scope, id})
	}
	return keys
}

// Put adds or replaces a loss. No job has seen it then.
func (t *Losses) Put(key LossKey, loss Loss) {
	t.mu.Lock()
	defer t.mu.Unlock()
	e := &lossEntry{Loss: loss, reported: map[Job]Slot{}}
	t.logLocked(key, e)
	t.removeLocked(key)
	t.all[key.Scope][key.ID] = e
}

// Remove deletes a loss, if there is one.
func (t *Losses) Remove(key LossKey) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.removeLocked(key)
}

func (t *Losses) removeLocked(key LossKey) {
	e := t.all[key.Scope][key.ID]
	if e == nil {
		return
	}
	for _, slot := range e.reported { // first, because they refer to e.slot
		t.log.Remove(slot)
	}
	t.log.Remove(e.slot)
	t.reports -= len(e.reported)
	delete(t.all[key.Scope], key.ID)
}

// IsNew reports whether there is a loss that a job has not seen.
func (t *Losses) IsNew(key LossKey, job Job) bool {
	t.mu.RLock()
	defer t.mu.RUnlock()
	e := t.all[key.Scope][key.ID]
	if e == nil {
		return false
	}
	_, seen := e.reported[job]
	return !seen
}

// MarkSeen records that a job gets the error of a loss.
func (t *Losses) MarkSeen(key LossKey, job Job) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if e := t.all[key.Scope][key.ID]; e != nil && t.reports < maxReports {
		if _, seen := e.reported[job]; !seen {
			t.logReportLocked(e, job)
			t.reports++
		}
	}
}
