package prefetch

import (
	"sync/atomic"
	"time"

	"github.com/claudefs/claudefs/cfs"
)

const (
	// foreignRunGap is the longest pause within a run of removals of other clients' leased files.
	foreignRunGap = time.Second
	// foreignRunTime is how long such a run is expected to go on in other directories.
	foreignRunTime = 5 * time.Second
	// recallEvery is the shortest interval between two recalls of a directory's files.
	recallEvery = 100 * time.Millisecond
)

// foreignRemovals detects a program that removes files which another client has just written. Each
// removal would recall one exclusive lease, and wait for two commits.
type foreignRemovals struct {
	removed int64        // when the last such file was removed, or 0
	runEnd  atomic.Int64 // it needs no lock
}

// Unlinking records that a program is about to remove a file. In a run of foreign removals, it
// returns the query that recalls the leases of the directory's closed files together.
func (p *Prefetcher) Unlinking(dir cfs.Ino, name string, now int64) []*Query {
	p.mu.Lock()
	defer p.mu.Unlock()
	h, f := p.dirs.find(dir), &p.foreign
	if h == nil {
		return nil
	}
	h.swept.use(now)
	if h.foreignName != name {
		return nil
	}
	inRun := f.removed != 0 && now-f.removed < int64(foreignRunGap)
	h.foreignName, f.removed = "", now
	if !inRun || h.recalledAt != 0 && now-h.recalledAt < int64(recallEvery) {
		return nil
	}
	h.recalledAt = now
	f.runEnd.Store(now + int64(foreignRunTime))
	return []*Query{{Kind: Attrs, Dir: dir, Limit: PageEntries}}
}

// ListingsRecall reports whether the start of a listing should recall the leases of its files. Only
// during a run of foreign removals is it known that the program needs them.
func (p *Prefetcher) ListingsRecall(now int64) bool { return now < p.foreign.runEnd.Load() }
