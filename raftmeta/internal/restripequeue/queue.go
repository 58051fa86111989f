package restripequeue

import (
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/raftmeta/fsm"
)

const (
	// maxQueued bounds the files, and the stripes. Beyond it, the next pass reads all files.
	maxQueued = 256 << 10
	// filesPerPage bounds the files that one query reads.
	filesPerPage = 1024
)

// Queue is safe for concurrent use.
type Queue struct {
	mu      sync.Mutex
	changes changes
	pass    atomic.Pointer[[]cfs.Ino] // the files at the start of the last pass, in order
}

// changes implements fsm.WindowHints.
type changes struct {
	index    uint64             // the highest log index so far
	complete uint64             // files has every change after this one
	files    map[cfs.Ino]uint64 // the index of each one's last change
	sparse   map[string]int64   // stripes with dead bytes, and when they last changed
}

// File queues a file.
func (c *changes) File(i cfs.Ino) {
	if c.files[i] = c.index; len(c.files) > maxQueued {
		c.AllFiles()
	}
}

// Stripe starts or stops watching a stripe.
func (c *changes) Stripe(key []byte, sparse bool) {
	switch {
	case !sparse:
		delete(c.sparse, string(key))
	case len(c.sparse) < maxQueued:
		c.sparse[string(key)] = time.Now().UnixNano()
	default:
		c.AllFiles()
	}
}

// AllFiles makes the next pass read all files.
func (c *changes) AllFiles() { c.complete, c.files = max(c.complete, c.index), map[cfs.Ino]uint64{} }

// New returns a queue that will be told of every command after a log index.
func New(applied uint64) *Queue {
	rq := &Queue{changes: changes{index: applied, sparse: map[string]int64{}}}
	rq.changes.AllFiles()
	rq.pass.Store(new([]cfs.Ino))
	return rq
}

// Note records the command that m has just applied at an index. Its batch must not be visible yet.
func (rq *Queue) Note(m *fsm.Machine, index uint64, cmd *cfs.Command) {
	rq.mu.Lock()
	defer rq.mu.Unlock()
	rq.changes.index = max(rq.changes.index, index)
	m.HintWindows(cmd, &rq.changes)
}

// Read answers a cfs.QueryWindows.
func (rq *Queue) Read(r fsm.Reader, q *cfs.Query) (*cfs.Answer, error) {
	m, err := fsm.ReadMap(r)
	if err != nil {
		return nil, err
	}
	sparse := false
	if q.Ino == 0 && q.Off == 0 {
		if sparse, err = fsm.AnySparse(r, rq.beginPass(q)); err != nil {
			return nil, err
		}
	}
	files := *rq.pass.Load()
	at, _ := slices.BinarySearch(files, q.Ino)
	files = files[at:]
	var only []cfs.Ino
	rq.mu.Lock()
	if !sparse && q.Since >= max(rq.changes.complete, m.Version, 1) {
		only = append([]cfs.Ino{}, files[:min(len(files), filesPerPage)]...)
	}
	rq.mu.Unlock()
	page, err := fsm.ReadWindows(r, m, q, only)
	if err != nil {
		return nil, err
	}
	if only != nil && !page.Unsteady && !page.More && len(files) > len(only) {
		page.More, page.Next.Ino = true, files[len(only)]
	}
	rq.mu.Lock()
	defer rq.mu.Unlock()
	rq.changes.index = max(rq.changes.index, page.Next.End+1) // after the start of this pass
	if sparse || page.Unsteady {
		rq.changes.AllFiles()
	}
	for _, i := range page.Waiting {
		rq.changes.File(i)
	}
	return &page.Answer, nil
}

// beginPass drops the files that the last pass has finished. It returns the stripes that have
// stopped changing.
func (rq *Queue) beginPass(q *cfs.Query) (stripes []string) {
	rq.mu.Lock()
	c := &rq.changes
	c.complete = max(c.complete, q.Since)
	maps.DeleteFunc(c.files, func(_ cfs.Ino, changed uint64) bool { return changed <= q.Since })
	files := slices.Collect(maps.Keys(c.files))
	for key, changedNS := range c.sparse {
		if changedNS < q.BeforeNS {
			stripes = append(stripes, key)
			delete(c.sparse, key)
		}
	}
	rq.mu.Unlock() // before the sort, because the Raft loop takes it
	slices.Sort(files)
	rq.pass.Store(&files)
	return stripes
}
