package tenants

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/claudefs/claudefs/cfs"
)

const (
	// isolateTimeout is how long a query waits for its mixed rows to be copied.
	isolateTimeout = 2 * time.Second
	// isolatePause is how long queries attempt no copy after one has failed.
	isolatePause = 15 * time.Second
	// maxRelayed bounds the bytes of mixed rows in one answer.
	maxRelayed = 1 << 20
)

// mixedReader gives queries the data of rows whose stripes a grant may not open. It prefers to
// isolate them, because later reads then bypass the leader. While the cluster is full or cannot
// write, it relays their bytes in the answer.
type mixedReader struct {
	cfg    *Config
	failed atomic.Pointer[time.Time] // of the last copy that failed
}

func (r *mixedReader) canIsolate() bool {
	failed := r.failed.Load()
	return failed == nil || time.Since(*failed) > isolatePause
}

// isolate copies as many of the rows as it can. The query must then be executed again.
func (r *mixedReader) isolate(ctx context.Context, rows []cfs.MixedRow) {
	ctx, cancel := context.WithTimeout(ctx, isolateTimeout)
	defer cancel()
	if r.cfg.Isolate(ctx, rows) != nil {
		now := time.Now()
		r.failed.Store(&now)
	}
}

// relay replaces the mixed rows of an answer with inline extents from offset off on, and ends the
// listing at maxRelayed. It returns cfs.Stale if a stripe has been freed.
func (r *mixedReader) relay(ctx context.Context, a *cfs.Answer, off uint64, mixed []cfs.MixedRow) error {
	var size, used uint64
	for i := range mixed {
		size += mixed[i].Extent.Len
	}
	buf := make([]byte, min(size, maxRelayed))
	var listed, sources []cfs.Extent
	for _, x := range a.Extents {
		if len(mixed) == 0 || x.Off != mixed[0].Extent.Off {
			listed = append(listed, x)
			continue
		}
		mixed = mixed[1:]
		start := max(x.Off, off)
		end := min(x.End(), start+maxRelayed-used)
		for at := start; at < end; at += cfs.MaxInline {
			n := min(cfs.MaxInline, end-at)
			listed = append(listed, cfs.Extent{Kind: cfs.ExtentInline, Off: at, Len: n, Inline: buf[used : used+n]})
			used += n
		}
		if start < end {
			sources = append(sources, x.Slice(start, end))
		}
		if end < x.End() {
			a.More = true
			break
		}
	}
	a.Extents, a.Relayed = listed, true
	a.Ahead = nil // Prefetched files could make the message too large.
	return r.cfg.ReadExtents(ctx, sources, buf[:used])
}
