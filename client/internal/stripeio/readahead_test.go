package stripeio

import (
	"math/rand/v2"
	"testing"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/invariants"
	"github.com/claudefs/claudefs/internal/testkit"
)

const maxWindow, page, mib = 16 << 20, cfs.BlockSize, 1 << 20

// windowOf records a read that ends at once, and returns its window.
func windowOf(s *Streams, off, n uint64) Window {
	w := s.Advance(off, n, maxWindow)
	w.Done()
	return w
}

func TestParallelReaderGetsNoReadAhead(t *testing.T) {
	const parallel = maxWindow / parallelFraction / mib
	var s Streams
	var off uint64
	var inFlight []Window
	for _, step := range []struct {
		name                string
		reads, others, want int
	}{
		{"a serial reader", 8, 0, 6},
		{"too few reads in flight", 8, parallel - 1, 8},
		{"a parallel reader", 40, parallel, 0},
		{"a pause in its parallelism", maxWindow/mib - 1, 0, 0},
		{"a serial reader again", 8, 0, 8},
	} {
		got := 0
		for range step.reads {
			for ; len(inFlight) > step.others; inFlight = inFlight[1:] {
				inFlight[0].Done()
			}
			w := s.Advance(off, mib, maxWindow)
			if inFlight, off = append(inFlight, w), off+mib; !w.Empty() {
				got++
			}
		}
		if got != step.want {
			t.Errorf("%s: %d read-ahead windows in %d reads, want %d", step.name, got, step.reads, step.want)
		}
	}
}

// Each reader has one read in flight, and random reads come between theirs.
func TestConcurrentReadersReachTheLargestWindow(t *testing.T) {
	const readers, distance = 16, 1 << 30
	var s Streams
	var last [readers]Window
	rng := rand.New(rand.NewPCG(1, 2))
	for i := range uint64(20) {
		for r := range uint64(readers) {
			last[r].Done()
			last[r] = s.Advance(r*distance+i*mib, mib, maxWindow)
			for range i * i / 4 {
				windowOf(&s, readers*distance+rng.Uint64N(distance/page)*page, page)
			}
		}
	}
	for r, w := range last {
		if w.to-w.from != maxWindow {
			t.Errorf("reader %d has a window of %d bytes", r, w.to-w.from)
		}
	}
}

func TestRandomReadsGetNoReadAhead(t *testing.T) {
	const reads = 4000
	for _, test := range []struct {
		name            string
		fileSize, align uint64
		size, parts     uint64 // each sample takes several reads of this size
		maxExtraPPM     uint64
	}{
		{"pages", 64 * mib, page, page, 1, 1000},
		{"pairs of pages", 16 << 30, page, page, 2, 1000},
		{"windows around page faults", 256 * mib, page, mib, 1, 0},
		{"aligned large reads", 1 << 30, mib, mib, 1, 10_000},
		{"pairs of large reads", 16 << 30, page, mib, 2, 10_000},
	} {
		var s Streams
		var extra uint64
		rng := rand.New(rand.NewPCG(1, 2))
		for range reads {
			off := rng.Uint64N(test.fileSize/test.align) * test.align
			for i := range test.parts {
				w := windowOf(&s, off+i*test.size, test.size)
				extra += w.to - min(w.from, w.to)
			}
		}
		if read := reads * test.parts * test.size; extra*1e6 > read*test.maxExtraPPM {
			t.Errorf("%s: %d bytes read ahead for %d bytes read", test.name, extra, read)
		}
	}
}

func TestStridedReaderGetsNoReadAhead(t *testing.T) {
	var s Streams
	for i := range uint64(100) {
		if w := windowOf(&s, (i/2*4+i%2)*mib, mib); !w.Empty() {
			t.Fatalf("read %d has a window of %d bytes", i, w.to-w.from)
		}
	}
}

func TestStreamsAllocs(t *testing.T) {
	if invariants.Race {
		t.Skip("the race detector allocates")
	}
	var s Streams
	var off uint64
	read := func() {
		windowOf(&s, off, page)
		windowOf(&s, 1<<40+3*off, page)
		off += page
	}
	for range 2 * maxCandidates {
		read()
	}
	if n := testing.AllocsPerRun(100, read); n > 0 {
		t.Errorf("a sequential and a random read take %v allocations", n)
	}
}

// settle ends the streams, and waits for the loads that they have left.
func (f *packedFixture) settle(t *testing.T, s *Streams) {
	t.Helper()
	s.Reset()
	testkit.Eventually(t, "read-ahead has ended", func() bool { return f.streamedBytes() == 0 })
}

func (f *fixture) streamedBytes() int64 {
	f.cache.mu.Lock()
	defer f.cache.mu.Unlock()
	return f.cache.streamed
}

// The kernel reads a mapping with MADV_RANDOM one page at a time.
func TestRecordsReadPageByPage(t *testing.T) {
	const pages = imageSize/page + 2
	f := newPackedFixture(t, 3, stripeSize, 1)
	var s Streams
	for name, off := range map[string]uint64{"in a shard": 100 * page, "across shards": mib - 10*page, "across stripes": stripeSize - 20*page} {
		t.Run(name, func(t *testing.T) {
			for i := range uint64(pages) {
				f.read(t, &s, f.records, off+i*page, page)
			}
			f.settle(t, &s)
			f.expect(t, 5, 2*imageSize)
		})
	}
	t.Run("32 readers", func(t *testing.T) {
		for i := range uint64(pages) {
			for r := range uint64(32) {
				f.read(t, &s, f.records, r*mib/4+i*page, page)
			}
		}
		f.settle(t, &s)
		f.expect(t, 32*4, 32*2*imageSize)
	})
}

func TestSequentialReadsFetchEachByteOnce(t *testing.T) {
	testkit.Slow(t)
	f := newPackedFixture(t, 6, stripeSize, 1)
	size := uint64(len(f.content))
	scan := func(t *testing.T, n uint64) {
		var s Streams
		for off := uint64(0); off < size; off += n {
			f.read(t, &s, f.records, off, min(n, size-off))
		}
	}
	// Reads of these sizes cross the ends of windows.
	for _, n := range []uint64{5000, 100_000, 777_777, 3 * mib} {
		scan(t, n)
		f.expect(t, 2*int(size/mib), int(size+size/200))
	}
	t.Run("degraded", func(t *testing.T) {
		f.avoid(1)
		scan(t, mib)
		f.cache.expire(time.Now().Add(2 * idleTTL))
		f.expect(t, int(size/mib), int(size))
	})
}

func TestAbandonedStreamsLeaveTheCache(t *testing.T) {
	f := newPackedFixture(t, 1, stripeSize, 1)
	for name, others := range map[string]func(*Streams){
		"after many bytes": func(s *Streams) {
			for i := range uint64(abandonWindows*maxWindow/mib + 2) {
				windowOf(s, 1<<30+i*mib, mib)
			}
		},
		"after many streams": func(s *Streams) {
			for i := range uint64(3 * maxStreams) {
				windowOf(s, 1<<30+i/3*mib+i%3*page, page)
			}
		},
	} {
		var s Streams
		for i := range uint64(3) {
			f.read(t, &s, f.records, i*page, page)
		}
		if f.streamedBytes() == 0 {
			t.Fatal("three adjacent reads started no read-ahead")
		}
		if others(&s); f.streamedBytes() != 0 {
			t.Errorf("%s: %d bytes stay cached", name, f.streamedBytes())
		}
	}
}
