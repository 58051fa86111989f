package client

import (
	"slices"
	"sync"

	"github.com/claudefs/claudefs/client/internal/metacache"
)

const (
	// maxRunBytes and maxRuns bound the runs that a client keeps besides each inode's latest.
	maxRunBytes = 32 << 20
	maxRuns     = 1024
)

// extentRuns keeps earlier runs of extents of files whose extents do not fit into one reply.
// Without it, nearly every random read of such a file would fetch a run.
type extentRuns struct {
	mu    sync.Mutex
	runs  []keptRun // oldest first
	bytes uint64
}

type keptRun struct {
	inode *inode
	bytes uint64
	extentCache
}

// add keeps a run that has been replaced as the latest of n. It evicts the oldest runs.
func (r *extentRuns) add(n *inode, x extentCache) {
	run := keptRun{n, uint64(metacache.ExtentsSize(x.rows)), x}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.runs = append(r.runs, run)
	r.bytes += run.bytes
	evict := 0
	for ; r.bytes > maxRunBytes || len(r.runs)-evict > maxRuns; evict++ {
		r.bytes -= r.runs[evict].bytes
	}
	r.runs = slices.Delete(r.runs, 0, evict)
}

// find returns a run of n that covers off. The run was fetched under the same leases as latest,
// with no change of the file in between, so it is valid for as long as latest is.
func (r *extentRuns) find(n *inode, latest *extentCache, off uint64) (extentCache, bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for i := len(r.runs) - 1; i >= 0; i-- {
		if run := &r.runs[i]; run.inode == n && run.sameState(latest) && run.covers(off) {
			return run.extentCache, true
		}
	}
	return extentCache{}, false
}

// sameState reports whether two runs of one inode are known to describe the same content.
func (x *extentCache) sameState(y *extentCache) bool {
	return x.valid && y.valid && x.leaseGen != 0 && x.leaseGen == y.leaseGen && x.version == y.version
}
