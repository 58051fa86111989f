package stripeio

import (
	"iter"
	"sort"
	"sync"
	"sync/atomic"

	"github.com/claudefs/claudefs/cfs"
)

const (
	// windowStep is the granularity with which the window advances.
	windowStep = 256 << 10
	// maxStreams is the number of sequential readers that can share one file handle.
	maxStreams = 4
	// A read of at least minReorderedRead bytes continues a stream even if it is up to maxReorder
	// bytes from its end, because the kernel and parallel readers issue large reads out of order.
	minReorderedRead = 128 << 10
	maxReorder       = 16 << 20
	// parallelSixteenths is how much of the largest window a reader must have in flight to be left
	// without read-ahead.
	parallelSixteenths = 3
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
	skipped uint64 // recent bytes that the reader has passed over

	batched *atomic.Uint64 // the end of the last batch of fragments; nil before the first Window
}

// countSkipped updates skipped for a read that continues the stream. A late read fills its gap.
// Other reads make up for a quarter of their size, so a single seek is soon forgotten.
func (s *stream) countSkipped(off, n uint64) {
	if off >= s.end {
		s.skipped = min(s.skipped+off-s.end, maxReorder)
		n /= 4
	}
	s.skipped -= min(s.skipped, n)
}

// window returns the next Window, which ends at to.
func (s *stream) window(to uint64) Window {
	w := Window{pos: s.end, from: max(s.fetched, s.end), to: to}
	s.fetched = to
	if s.batched == nil {
		s.batched = new(atomic.Uint64)
	}
	if s.skipped == 0 {
		w.batched = s.batched
	}
	return w
}

func (s *stream) continues(off, n uint64) bool {
	return s.end > 0 && (off == s.end || n >= minReorderedRead && off+maxReorder >= s.end && off <= s.end+maxReorder)
}

// Window selects the extents to read ahead: those that the reader has not reached, and that end in
// a range. Successive ranges of a stream do not overlap.
type Window struct {
	pos      uint64
	from, to uint64
	batched  *atomic.Uint64 // of the stream; nil for a strided reader
}

// Empty reports whether there is nothing to read ahead.
func (w Window) Empty() bool { return w.from >= w.to }

// Advance records a read of n bytes at off, and returns the Window to pass to Client.ReadAhead.
// The handle's other reads in progress have inFlight bytes. maxWindow limits the distance ahead.
func (s *Streams) Advance(off, n, inFlight, maxWindow uint64) (w Window) {
	s.mu.Lock()
	defer s.mu.Unlock()
	i := 0
	for i < maxStreams-1 && !s.streams[i].continues(off, n) {
		i++
	}
	cur := s.streams[i]
	copy(s.streams[1:i+1], s.streams[:i])
	if !cur.continues(off, n) {
		s.streams[0] = stream{end: off + n}
		return w
	}
	cur.countSkipped(off, n)
	if off+n > cur.end { // Bytes that are read again or skipped do not lengthen the run.
		cur.run += min(n, off+n-cur.end)
		cur.end = off + n
		if inFlight >= maxWindow/16*parallelSixteenths {
			cur.resume = cur.end + maxWindow
		}
		// Whole steps spare most small reads the search for extents.
		if to := (cur.end + min(cur.run, maxWindow)) &^ (windowStep - 1); to > max(cur.fetched, cur.end) && cur.end >= cur.resume {
			w = cur.window(to)
		}
	}
	s.streams[0] = cur
	return w
}

// MaxReadAhead returns the limit of one stream's window. Two such streams fit into the cache.
func (c *Client) MaxReadAhead(inFlightBytes int64) uint64 {
	return uint64(min(inFlightBytes, c.cache.capacity()) / 4)
}

// ReadAhead starts loading the extents in w. They leave the cache when they have been read.
// ReadAhead does nothing if the cache has no room.
func (c *Client) ReadAhead(extents []cfs.Extent, w Window) {
	spans := joinExtents(w.nextBatch(extents))
	for x := range w.striped(extents) {
		if !isFragment(x) {
			spans = append(spans, span{wholeStripe(x), x, int(x.Len)})
		}
	}
	for _, s := range spans {
		if g := c.maps.Current().groups[s.first.PG]; g != nil {
			if e := c.cache.addStreamed(s.stripeRange, s.wanted); e != nil {
				c.startLoad(*s.first, g, e)
			}
		}
	}
}

// isFragment reports whether x is read ahead without the rest of its stripe.
func isFragment(x *cfs.Extent) bool { return isPacked(x) || 4*x.Len < 3*uint64(x.StripeLen) }

// striped iterates over the stripe extents that w selects.
func (w Window) striped(extents []cfs.Extent) iter.Seq[*cfs.Extent] {
	return func(yield func(*cfs.Extent) bool) {
		first := sort.Search(len(extents), func(i int) bool { return extents[i].End() > w.from })
		for i := first; i < len(extents) && extents[i].End() <= w.to; i++ {
			if x := &extents[i]; x.Off >= w.pos && x.Kind == cfs.ExtentStripe && !yield(x) {
				return
			}
		}
	}
}

// nextBatch returns the fragments to read ahead. It returns none until half of the window is
// unfetched, so that a batch has many fragments of each stripe. If extents end before the window
// does, a later batch takes the rest.
func (w Window) nextBatch(extents []cfs.Extent) (batch []*cfs.Extent) {
	if w.batched == nil || len(extents) == 0 {
		return nil
	}
	done, middle := w.batched.Load(), w.pos+(w.to-w.pos)/2
	w.from, w.to = max(done, w.pos), min(w.to, extents[len(extents)-1].End())
	if done > middle || w.Empty() || !w.batched.CompareAndSwap(done, w.to) {
		return nil
	}
	for x := range w.striped(extents) {
		if isFragment(x) {
			batch = append(batch, x)
		}
	}
	return batch
}
