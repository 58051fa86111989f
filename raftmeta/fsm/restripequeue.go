package fsm

import (
	"maps"
	"slices"
	"sync"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/raftmeta/fsm/internal/schema"
	"github.com/claudefs/claudefs/raftmeta/fsm/internal/txn"
)

const (
	// maxQueued bounds the files of a RestripeQueue, and its stripes. Beyond it, the next pass reads
	// all files.
	maxQueued = 256 << 10
	// queuedPerPage bounds the files that one query reads.
	queuedPerPage = 1024
)

// RestripeQueue remembers which files may have become worth restriping, so that a pass need not
// read the others. It lives in the leader's memory, and is safe for concurrent use.
//
// A pass reads all files after an event that can affect any: a new leader or map, a deleted
// snapshot or backup, or a stripe that other files have left sparse. So it does while space is
// short or groups must be emptied.
type RestripeQueue struct {
	mu       sync.Mutex
	complete uint64             // files has every change after this log index
	files    map[cfs.Ino]uint64 // the index of each one's last change
	pass     []cfs.Ino          // files at the start of the last pass, in order
	sparse   map[string]int64   // the keys of stripes with dead bytes, and when they last changed
}

// NewRestripeQueue returns a queue that will be told of every command after a log index.
func NewRestripeQueue(applied uint64) *RestripeQueue {
	return &RestripeQueue{complete: applied, files: map[cfs.Ino]uint64{}, sparse: map[string]int64{}}
}

// Note records the command that m has just applied. Its batch must not be visible yet.
func (rq *RestripeQueue) Note(m *Machine, cmd *cfs.Command) {
	rq.mu.Lock()
	defer rq.mu.Unlock()
	// The dead bytes that an overwrite leaves in an unshared stripe are found through its own file.
	overwrite := len(cmd.Ops) > 0 && (cmd.Ops[0].Kind == cfs.OpWrite || cmd.Ops[0].Kind == cfs.OpSwap)
	for key, val := range m.t.Written {
		switch table := key[0]; {
		case val == nil && (table == schema.PrefixSnapshot || table == schema.PrefixBackup):
			rq.complete = max(rq.complete, m.t.Index)
		case val == nil && table == schema.PrefixStripe:
			delete(rq.sparse, string(key))
		case table == schema.PrefixStripe:
			if s, ok := schema.DecodeStripe(val); ok && hasDeadBytes(s, sparseRatio) && (s.Shared || !overwrite) {
				rq.sparse[string(key)] = m.t.stamp
			}
		case val != nil && table == schema.PrefixExtent:
			if x, _ := schema.DecodeExtentInPlace(schema.Uint64(key[13:]), val); x.Kind != cfs.ExtentInline || x.Off > 0 {
				rq.files[schema.InoAt(key, 1)] = m.t.Index
			}
		}
	}
	rq.boundLocked(m.t.Index)
}

func (rq *RestripeQueue) boundLocked(index uint64) {
	if len(rq.files) > maxQueued || len(rq.sparse) > maxQueued {
		for _, changed := range rq.files {
			index = max(index, changed)
		}
		rq.complete, rq.files, rq.sparse = max(rq.complete, index), map[cfs.Ino]uint64{}, map[string]int64{}
	}
}

// Read answers a cfs.QueryWindows.
func (rq *RestripeQueue) Read(r Reader, q *cfs.Query) (*cfs.Answer, error) {
	m, err := ReadMap(r)
	if err != nil {
		return nil, err
	}
	t, a := newQuerier(r, q.Cred), &cfs.Answer{}
	t.windows(q, m, a, rq)
	return a, t.Err()
}

// scan runs s on the next queued files, or on all if the last pass began before the index allUntil.
func (rq *RestripeQueue) scan(s *windowScan, allUntil, applied uint64) {
	q := s.q
	if first := q.Ino == 0 && q.Off == 0; first && rq.beginPass(s) || !s.steady {
		allUntil = applied + 1
	}
	rq.mu.Lock()
	rq.complete = max(rq.complete, allUntil)
	at, _ := slices.BinarySearch(rq.pass, q.Ino)
	rest := rq.pass[at:]
	if q.Since > 0 && q.Since >= rq.complete {
		s.only = append([]cfs.Ino{}, rest[:min(len(rest), queuedPerPage)]...)
	}
	rq.mu.Unlock()
	if s.run(); s.only != nil && !s.a.More && len(rest) > queuedPerPage {
		s.a.More, s.a.Next = true, cfs.Window{Ino: rest[queuedPerPage]}
	}
	rq.mu.Lock()
	defer rq.mu.Unlock()
	for _, i := range s.waiting {
		rq.files[i] = max(rq.files[i], applied+1)
	}
	rq.boundLocked(applied)
}

// beginPass drops the files that the last pass has finished. It reports whether a stripe has stayed
// sparse.
func (rq *RestripeQueue) beginPass(s *windowScan) (sparse bool) {
	var settled []string
	rq.mu.Lock()
	rq.complete = max(rq.complete, s.q.Since)
	maps.DeleteFunc(rq.files, func(_ cfs.Ino, changed uint64) bool { return changed <= s.q.Since })
	files := slices.Collect(maps.Keys(rq.files))
	for key, changedNS := range rq.sparse {
		if changedNS < s.q.BeforeNS {
			settled = append(settled, key)
			delete(rq.sparse, key)
		}
	}
	rq.mu.Unlock()
	slices.Sort(files) // without the lock, which the Raft loop takes
	rq.mu.Lock()
	rq.pass = files
	rq.mu.Unlock()
	slices.Sort(settled)
	return slices.ContainsFunc(settled, func(key string) bool {
		stripe, ok := txn.Load(&s.t.View, []byte(key), schema.DecodeStripe)
		return ok && hasDeadBytes(stripe, sparseRatio)
	})
}
