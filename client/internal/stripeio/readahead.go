package stripeio

import (
	"sort"
	"sync"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/ec"
)

const (
	// maxWindow is how far, in bytes, a sequential reader is read ahead of.
	maxWindow = 16 << 20
	// windowStep is the granularity with which the window advances.
	windowStep = 256 << 10
	// maxStreams is the number of sequential readers that can share one file handle.
	maxStreams = 4
	// A read of at least minReorderedRead bytes continues a stream even if it is up to maxReorder
	// bytes from its end, because the kernel and parallel readers issue large reads out of order.
	minReorderedRead = 128 << 10
	maxReorder       = 16 << 20
	// parallelBytes is how much a reader must have in flight to be left without read-ahead.
	parallelBytes = 3 << 20
)

// Streams detects sequential reads on one file handle. The zero value is ready for use.
//
// A stream is never read further ahead than it has been read after its first request. Read-ahead
// therefore costs random reads nothing, and at most doubles the bytes fetched for a reader that
// stops.
//
// A reader that keeps enough requests in flight, such as an NFS client, reads ahead by itself. Its
// data goes straight into its buffers, which saves the copy out of the cache.
type Streams struct {
	mu      sync.Mutex
	streams [maxStreams]stream // most recently used first
}

type stream struct {
	end     uint64 // the highest offset read; 0 for an unused stream
	run     uint64 // bytes read after the first request
	fetched uint64 // the end of the last Window
	resume  uint64 // no read-ahead until end reaches this offset
}

func (s *stream) continues(off, n uint64) bool {
	return s.end > 0 && (off == s.end || n >= minReorderedRead && off+maxReorder >= s.end && off <= s.end+maxReorder)
}

// Window selects the extents to read ahead: those that the reader has not reached, and that end in
// a range. Successive ranges of a stream do not overlap.
type Window struct {
	pos      uint64
	from, to uint64
}

// Empty reports whether there is nothing to read ahead.
func (w Window) Empty() bool { return w.from >= w.to }

// Advance records a read of n bytes at off, and returns the Window to pass to Client.ReadAhead.
// The handle's other reads in progress have inFlight bytes.
func (s *Streams) Advance(off, n, inFlight uint64) (w Window) {
	s.mu.Lock()
	defer s.mu.Unlock()
	i := 0
	for i < maxStreams-1 && !s.streams[i].continues(off, n) {
		i++
	}
	cur := s.streams[i]
	copy(s.streams[1:i+1], s.streams[:i])
	if !cur.continues(off, n) {
		cur = stream{end: off + n}
	} else if off+n > cur.end { // Bytes that are read again or skipped do not lengthen the run.
		cur.run += min(n, off+n-cur.end)
		cur.end = off + n
		if inFlight >= parallelBytes {
			cur.resume = cur.end + maxWindow
		}
		// Whole steps spare most small reads the search for extents.
		if to := (cur.end + min(cur.run, maxWindow)) &^ (windowStep - 1); to > max(cur.fetched, cur.end) && cur.end >= cur.resume {
			w, cur.fetched = Window{cur.end, max(cur.fetched, cur.end), to}, to
		}
	}
	s.streams[0] = cur
	return w
}

// ReadAhead starts loading the stripes of the extents in w. A stripe leaves the cache when its
// extent has been read. ReadAhead does nothing if the cache has no room.
func (c *Client) ReadAhead(extents []cfs.Extent, w Window) {
	first := sort.Search(len(extents), func(i int) bool { return extents[i].End() > w.from })
	for i := first; i < len(extents) && extents[i].End() <= w.to; i++ {
		x := &extents[i]
		g := c.maps.Current().groups[x.PG]
		// Skip a stripe of which much has been overwritten or belongs to other ranges.
		if x.Off < w.pos || x.Kind != cfs.ExtentStripe || g == nil || 4*x.Len < 3*uint64(x.StripeLen) {
			continue
		}
		if e := c.cache.addStreamed(x.Stripe, ec.StripeBytes(g.Geometry, x.StripeLen), int(x.Len)); e != nil {
			c.startLoad(*x, g, e)
		}
	}
}
