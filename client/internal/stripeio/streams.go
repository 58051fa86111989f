package stripeio

import (
	"math"
	"slices"
	"sync"
	"sync/atomic"
)

const (
	// maxStreams bounds the streams of a file, and maxCandidates the recent reads that may begin one.
	maxStreams, maxCandidates = 64, 64
	// minWindow is the size of a stream's first window. A request for it costs little more than one
	// for a single block.
	minWindow = 32 << 10
	// windowStep is the granularity with which a window advances in the background. A smaller window
	// of a small read is fetched together with that read.
	windowStep = 256 << 10
	// A read of at least minReorderedRead bytes may be up to maxReorder bytes from the end of its
	// stream, because the kernel and parallel readers issue large reads out of order.
	minReorderedRead = 128 << 10
	maxReorder       = 16 << 20
	// A stream with 1/parallelFraction of the largest window in flight is left without read-ahead.
	parallelFraction = 4
	// A stream ends when other readers of its file have read abandonWindows of the largest windows.
	abandonWindows = 4
)

// Streams detects the sequential readers of one file. It is shared by the file's handles, because
// the kernel fills its page cache through any of them. The zero value is ready for use.
//
// A stream begins with the third of three adjacent reads. Its window is minWindow plus the bytes
// between its first and its latest read, minus twice the bytes that it has recently skipped. So
// random reads get no read-ahead, and a reader that stops has fetched about twice what it has read.
//
// A reader that keeps enough requests in flight, such as an NFS client, reads ahead by itself. Its
// data goes straight into its buffers, which saves the copy out of the cache.
type Streams struct {
	mu         sync.Mutex
	candidates []progress // a ring
	oldest     int        // the index in candidates to overwrite next
	streams    []*stream  // least recently used first
	total      uint64     // bytes of all reads
}

// progress describes a sequence of reads.
type progress struct {
	start   uint64 // the offset of the first read
	end     uint64 // the highest offset read; 0 if there is no sequence
	run     uint64 // bytes read after the first request
	skipped uint64 // recent bytes that the reader has passed over
}

// stream is a sequential reader.
type stream struct {
	// Guarded by Streams.mu.
	progress
	usedAt  uint64 // Streams.total after the stream's latest read
	resume  uint64 // no read-ahead until end reaches this offset
	offered uint64 // the end of the last Window

	inFlight  atomic.Uint64 // bytes of the reads in progress
	requested atomic.Uint64 // the offset up to which loads have been started
	loads     streamLoads
}

// continues reports whether a read of n bytes at off belongs to the sequence. Large reads may leave
// gaps of up to twice the run so far, and fill them later.
func (p *progress) continues(off, n uint64) bool {
	switch slack := min(2*p.run, maxReorder); {
	case off == p.end:
		return p.end > 0
	case n < minReorderedRead:
		return false
	case off > p.end:
		return p.skipped+off-p.end <= slack
	default: // Reordered reads are of one size, so a random read rarely fits.
		return p.end-off <= slack && n <= p.skipped && (p.end-off)%n == 0
	}
}

// add records a read that continues the sequence. A late read fills its gap. Other reads make up
// for a quarter of their size, so a single seek is soon forgotten.
func (p *progress) add(off, n uint64) {
	filled := n
	if off >= p.end {
		p.skipped += off - p.end
		filled /= 4
	}
	p.skipped -= min(p.skipped, filled)
	p.end, p.run = max(p.end, off+n), p.run+n
}

// Window is the range of a file to read ahead during one read.
type Window struct {
	stream   *stream // nil if the read belongs to none
	size     uint64  // of the read
	from, to uint64
	urgent   bool // the range begins with the read itself
}

// Empty reports whether there is nothing to read ahead.
func (w Window) Empty() bool { return w.from >= w.to }

// Done records the end of the read.
func (w Window) Done() {
	if w.stream != nil {
		w.stream.inFlight.Add(-w.size)
	}
}

// Advance records the start of a read of n bytes at off, and returns the Window to pass to
// Client.ReadAhead. maxWindow limits its size. The caller calls Window.Done after the read.
func (s *Streams) Advance(off, n, maxWindow uint64) Window {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.streams) > 0 && s.total-s.streams[0].usedAt > abandonWindows*maxWindow {
		s.endOldestLocked()
	}
	s.total += n
	cur := s.takeLocked(off, n)
	if cur == nil {
		if cur = s.promoteLocked(off, n); cur == nil {
			return Window{}
		}
	}
	if len(s.streams) == maxStreams {
		s.endOldestLocked()
	}
	cur.usedAt, s.streams = s.total, append(s.streams, cur)
	w := cur.advance(off, n, maxWindow)
	if !w.Empty() {
		w.to = min(w.to, s.nextStartLocked(cur))
	}
	return w
}

// nextStartLocked returns the start of the nearest stream ahead of cur. Readers that divide a file
// between them stop there.
func (s *Streams) nextStartLocked(cur *stream) uint64 {
	next := uint64(math.MaxUint64)
	for _, other := range s.streams {
		if other.start >= cur.end {
			next = min(next, other.start)
		}
	}
	return next
}

// takeLocked removes and returns the longest stream that a read continues, or nil.
func (s *Streams) takeLocked(off, n uint64) (best *stream) {
	at := 0
	for i, cur := range s.streams {
		if cur.continues(off, n) && (best == nil || cur.run > best.run) {
			best, at = cur, i
		}
	}
	if best != nil {
		s.streams = slices.Delete(s.streams, at, at+1)
	}
	return best
}

// promoteLocked returns a new stream if a read is the third of a sequence. Otherwise it records the
// read as a candidate and returns nil.
func (s *Streams) promoteLocked(off, n uint64) *stream {
	var best *progress
	for i := range s.candidates {
		if p := &s.candidates[i]; p.continues(off, n) && (best == nil || p.run > best.run) {
			best = p
		}
	}
	switch {
	case best == nil && len(s.candidates) < maxCandidates:
		s.candidates = append(s.candidates, progress{start: off, end: off + n})
	case best == nil:
		s.candidates[s.oldest], s.oldest = progress{start: off, end: off + n}, (s.oldest+1)%maxCandidates
	case best.run == 0:
		best.add(off, n)
	default:
		cur := &stream{progress: *best}
		*best = progress{}
		return cur
	}
	return nil
}

func (s *Streams) endOldestLocked() {
	s.streams[0].loads.abandon()
	s.streams = slices.Delete(s.streams, 0, 1)
}

// Reset ends all streams, and evicts the data that was read ahead for them.
func (s *Streams) Reset() {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, cur := range s.streams {
		cur.loads.abandon()
	}
	s.candidates, s.oldest, s.streams = nil, 0, nil
}

// advance records a read that continues the stream, and returns its window.
func (s *stream) advance(off, n, maxWindow uint64) Window {
	w := Window{stream: s, size: n}
	ahead, skips := min(s.run+minWindow, maxWindow), off > s.end
	s.add(off, n)
	ahead -= min(ahead, 2*s.skipped)
	if others := s.inFlight.Add(n) - n; others >= maxWindow/parallelFraction {
		s.resume = s.end + maxWindow
	}
	switch {
	case skips || ahead == 0 || s.end < s.resume:
	case n <= maxSmallRead && ahead < windowStep:
		if s.requested.Load() < s.end {
			w.from, w.to, w.urgent = off, (s.end+ahead)&^blockMask, true
		}
	default: // Whole steps spare most small reads the search for extents.
		if to := (s.end + ahead) &^ (windowStep - 1); to != s.offered {
			w.from, w.to, s.offered = s.end, to, to
		}
	}
	return w
}
