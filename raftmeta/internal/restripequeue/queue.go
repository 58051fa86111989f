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
	// maxQueued bounds the files, and the stripes. Further ones are left to a sweep, whose own finds
	// take at most half.
	maxQueued = 256 << 10
	// filesPerPage bounds the files that one query reads.
	filesPerPage = 1024
	// policyAgePerGroup is how long a policy is reused, for each group beyond smallMap. It is about
	// 50 times what computing one takes.
	policyAgePerGroup = 200 * time.Microsecond
	smallMap          = 256
)

// Queue is safe for concurrent use.
type Queue struct {
	mu      sync.Mutex
	changes changes
	swept   uint64 // the log index at which the last sweep began at the first file
	sweep   cursor
	moves   cursor

	pass   atomic.Pointer[[]cfs.Ino] // the files at the start of the last pass, in order
	policy atomic.Pointer[policy]
}

type policy struct {
	*fsm.RestripePolicy
	expires time.Time
}

// changes implements fsm.WindowHints.
type changes struct {
	index    uint64             // the highest log index so far
	applied  uint64             // the index of the last command, checkpoints aside
	complete uint64             // files has every change after this one
	files    map[cfs.Ino]uint64 // the index of each one's last change
	sparse   map[string]int64   // stripes with dead bytes, and when they last changed
}

// File queues a file.
func (c *changes) File(i cfs.Ino) {
	if _, queued := c.files[i]; queued || len(c.files) < maxQueued {
		c.files[i] = c.index
	} else {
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

// AllFiles asks for a sweep.
func (c *changes) AllFiles() { c.complete = max(c.complete, c.applied) }

// New returns a queue that is notified of every command after a log index. Its scans resume at the
// stored checkpoint.
func New(applied uint64, stored fsm.Checkpoint) *Queue {
	rq := &Queue{
		changes: changes{index: applied, applied: applied, complete: max(applied, 1), files: map[cfs.Ino]uint64{}, sparse: map[string]int64{}},
		sweep:   newCursor(stored.Sweep), moves: newCursor(stored.Relocation),
	}
	rq.pass.Store(new([]cfs.Ino))
	return rq
}

// Note records the command that m has just applied at an index. Its batch must not be visible yet.
func (rq *Queue) Note(m *fsm.Machine, index uint64, cmd *cfs.Command) {
	rq.mu.Lock()
	defer rq.mu.Unlock()
	if len(cmd.Ops) == 1 && cmd.Ops[0].Kind == cfs.OpCheckpoint { // A sweep must not cause the next.
		return
	}
	rq.changes.index, rq.changes.applied = max(rq.changes.index, index), index
	m.HintWindows(cmd, &rq.changes)
}

// Positions returns the files at which the sweep and the scan for relocations should resume.
func (rq *Queue) Positions(now time.Time) (sweep, relocation cfs.Ino) {
	rq.mu.Lock()
	defer rq.mu.Unlock()
	return rq.sweep.position(now), rq.moves.position(now)
}

// Read answers a cfs.QueryWindows or cfs.QueryRelocations. m is a recent map. For a scan, it sets
// the progress in q.
func (rq *Queue) Read(r fsm.Reader, m *cfs.Map, q *cfs.Query) (*cfs.Answer, error) {
	m, err := fsm.MapOf(r, m)
	if err != nil {
		return nil, err
	}
	p := rq.policy.Load()
	if p == nil || p.MapVersion != m.Version || time.Now().After(p.expires) {
		p = &policy{expires: time.Now().Add(time.Duration(len(m.Groups)-smallMap) * policyAgePerGroup)}
		if p.RestripePolicy, err = fsm.ReadRestripePolicy(r, m); err != nil {
			return nil, err
		}
		if old := rq.policy.Swap(p); old != nil && old.KeepsPatches && !p.KeepsPatches {
			rq.mu.Lock()
			rq.changes.AllFiles() // Files with patches have left the queue.
			rq.mu.Unlock()
		}
	}
	switch {
	case q.Kind == cfs.QueryWindows && q.Queued:
		return rq.readQueued(r, p.RestripePolicy, q)
	case !q.Scan.Kind.Valid():
		page, err := p.Read(r, q, nil)
		return &page.Answer, err
	case q.Kind == cfs.QueryWindows:
		return rq.scan(r, p.RestripePolicy, q, &rq.sweep)
	}
	return rq.scan(r, p.RestripePolicy, q, &rq.moves)
}

// scan reads a page of a scan over all files.
func (rq *Queue) scan(r fsm.Reader, p *fsm.RestripePolicy, q *cfs.Query, c *cursor) (*cfs.Answer, error) {
	rq.mu.Lock()
	resumed := c.begin(q)
	rq.mu.Unlock()
	page, err := p.Read(r, q, nil)
	if err != nil {
		return nil, err
	}
	rq.mu.Lock()
	defer rq.mu.Unlock()
	page.Resumed, q.Scan.Done, q.Scan.Total = resumed, min(page.Next.Ino.Counter(), page.Inodes-1), page.Inodes
	if !page.More {
		*c, q.Scan.Done = cursor{}, q.Scan.Total
	}
	if c == &rq.sweep && isFirstPage(q) {
		rq.swept = page.Index
	}
	if len(rq.changes.files) < maxQueued/2 {
		rq.requeueLocked(page)
	} else if len(page.Waiting) > 0 {
		rq.swept = 0
	}
	return &page.Answer, nil
}

// requeueLocked keeps the files of a page that still wait for the next pass.
func (rq *Queue) requeueLocked(page *fsm.WindowPage) {
	rq.changes.index = max(rq.changes.index, page.Index+1)
	for _, i := range page.Waiting {
		rq.changes.File(i)
	}
}

// readQueued reads a page of a pass over the queued files.
func (rq *Queue) readQueued(r fsm.Reader, p *fsm.RestripePolicy, q *cfs.Query) (_ *cfs.Answer, err error) {
	sparse := false
	if isFirstPage(q) {
		if sparse, err = fsm.AnySparse(r, rq.beginPass(q)); err != nil {
			return nil, err
		}
	}
	files := *rq.pass.Load()
	at, _ := slices.BinarySearch(files, q.Ino)
	files = files[at:]
	only := append([]cfs.Ino{}, files[:min(len(files), filesPerPage)]...)
	page, err := p.Read(r, q, only)
	if err != nil {
		return nil, err
	}
	if !page.More && len(files) > len(only) {
		page.More, page.Next.Ino = true, files[len(only)]
	}
	rq.mu.Lock()
	defer rq.mu.Unlock()
	rq.requeueLocked(page)
	if sparse {
		rq.swept = 0
	}
	page.Sweep = rq.sweep.running || rq.swept < max(rq.changes.complete, p.MapVersion) || page.Unsteady && rq.swept < min(page.Index, rq.changes.applied)
	return &page.Answer, nil
}

// beginPass drops the files that the last pass has finished. It returns the stripes that have
// stopped changing.
func (rq *Queue) beginPass(q *cfs.Query) (stripes []string) {
	rq.mu.Lock()
	c := &rq.changes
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
