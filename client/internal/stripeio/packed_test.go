package stripeio

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/testkit"
)

const imageSize, recordSize = 110_000, 47_008

// packedFixture holds records in shared, encrypted stripes. A test treats them as one file, or as a
// file each.
type packedFixture struct {
	*fixture
	content []byte
	records []cfs.Extent
}

// newPackedFixture deals count records to the writers in turn. Each writer packs its own.
func newPackedFixture(t *testing.T, count, size, writers int) *packedFixture {
	t.Helper()
	f := &packedFixture{fixture: newFixture(t, encrypted(Config{CacheBytes: 1, NoHedge: true}))}
	f.content = make([]byte, count*size)
	rand.NewChaCha8([32]byte{1}).Read(f.content)
	buf := make([]byte, stripeSize)
	for w := range writers {
		var offsets []int
		for i := w; i < count; i += writers {
			offsets = append(offsets, i*size)
		}
		for pack := range slices.Chunk(offsets, stripeSize/size) {
			for i, off := range pack {
				copy(buf[i*size:], f.content[off:off+size])
			}
			stripe, _, err := f.Put(t.Context(), f, buf, len(pack)*size)
			must(t, err)
			for i, off := range pack {
				x := stripe.Slice(uint64(i*size), uint64((i+1)*size))
				x.Off = uint64(off)
				f.records = append(f.records, x)
			}
		}
	}
	slices.SortFunc(f.records, func(a, b cfs.Extent) int { return cmp.Compare(a.Off, b.Off) })
	return f
}

// read reads and checks n bytes at off, with read-ahead, as a file handle does.
func (f *packedFixture) read(t *testing.T, s *Streams, extents []cfs.Extent, off, n uint64) {
	t.Helper()
	w := s.Advance(off, n, maxWindow)
	defer w.Done()
	if !w.Empty() {
		f.ReadAhead(extents, w)
	}
	p := make([]byte, n)
	if must(t, f.Read(t.Context(), extents, off, p, false)); !bytes.Equal(p, f.content[off:off+n]) {
		t.Fatalf("Read of %d bytes at %d returned wrong data", n, off)
	}
}

// readFile reads record i on a new handle, step bytes at a time.
func (f *packedFixture) readFile(t *testing.T, i int, step uint64) {
	t.Helper()
	var s Streams
	for x, off := &f.records[i], f.records[i].Off; off < x.End(); off += step {
		f.read(t, &s, f.records[i:i+1], off, min(step, x.End()-off))
	}
}

// expect checks the fetches since the last call against limits, and that nothing stays cached.
func (f *packedFixture) expect(t *testing.T, maxGets, maxBytes int) {
	t.Helper()
	gets, fetched := int(f.stats.ShardsFetched.Swap(0)), int(f.stats.BytesFetched.Swap(0))
	t.Logf("%d gets of %d bytes", gets, fetched)
	if gets > maxGets || fetched > maxBytes {
		t.Errorf("want at most %d gets of %d bytes", maxGets, maxBytes)
	}
	f.cache.mu.Lock()
	defer f.cache.mu.Unlock()
	if c := &f.cache; len(c.entries) > 0 || c.streamed != 0 || c.bytes != 0 {
		t.Errorf("%d bytes of %d stripes stay cached", c.bytes, len(c.entries))
	}
}

// avoid makes the client treat a shard's device as failed.
func (f *packedFixture) avoid(shard int) {
	f.failed.until = map[cfs.DeviceID]time.Time{device(shard): time.Now().Add(time.Hour)}
	f.failed.n.Store(1)
}

func TestShuffledPackedFiles(t *testing.T) {
	testkit.Slow(t)
	for _, test := range []struct{ size, reads int }{{imageSize, 1}, {imageSize, 4}, {30_000, 1}} {
		t.Run(fmt.Sprintf("%d bytes in %d reads", test.size, test.reads), func(t *testing.T) {
			count := 2 * (stripeSize / test.size)
			f := newPackedFixture(t, count, test.size, 1)
			for _, i := range rand.New(rand.NewPCG(1, 2)).Perm(count) {
				f.readFile(t, i, uint64(test.size/test.reads))
			}
			f.expect(t, count*test.reads+count/10, count*(test.size+test.reads*cfs.BlockSize))
		})
	}
}

func TestRereadPackedFilesLoadTheStripe(t *testing.T) {
	f := newPackedFixture(t, 20, recordSize, 1)
	for range 3 {
		for i := range f.records {
			f.readFile(t, i, recordSize)
		}
		f.cache.expire(time.Now()) // A new cache does not age at its first expiry.
	}
	testkit.Eventually(t, "the stripe is cached", func() bool { return f.cache.has(wholeStripe(&f.records[0])) })
}

func TestPrefetchPackedFiles(t *testing.T) {
	f := newPackedFixture(t, stripeSize/imageSize, imageSize, 1)
	for _, test := range []struct {
		files []int
		gets  int
	}{
		{[]int{30, 2, 12}, 3},
		{[]int{3, 1, 2, 5, 4}, 1},
		{rand.New(rand.NewPCG(1, 2)).Perm(len(f.records)), 4},
	} {
		var extents []cfs.Extent
		for _, i := range test.files {
			extents = append(extents, f.records[i])
		}
		f.Prefetch(extents)
		for i := range f.records {
			testkit.Eventually(t, "exactly the prefetched files are cached", func() bool {
				return f.Cached(&f.records[i]) == slices.Contains(test.files, i)
			})
		}
		for _, i := range test.files {
			f.readFile(t, i, imageSize)
		}
		f.expect(t, test.gets, len(extents)*imageSize+test.gets*2*cfs.BlockSize)
	}
	f.Prefetch([]cfs.Extent{f.records[0], f.records[2], f.records[4]})
	for i := range 3 {
		testkit.Eventually(t, "the file is cached", func() bool { return f.Cached(&f.records[2*i]) })
	}
	f.cache.expire(time.Now().Add(2 * idleTTL))
	f.expect(t, 3, 3*(imageSize+2*cfs.BlockSize))
}

func TestPackedFileIsReconstructedByRange(t *testing.T) {
	for name, prepare := range map[string]func(*testing.T, *packedFixture){
		"degraded":   func(_ *testing.T, f *packedFixture) { f.avoid(0) },
		"prefetched": func(_ *testing.T, f *packedFixture) { f.avoid(0); f.Prefetch(f.records[1:2]) },
		"hedged":     func(t *testing.T, f *packedFixture) { f.block(t, 0); f.cfg.NoHedge = false; f.SetHedgeDelay(0) },
	} {
		t.Run(name, func(t *testing.T) {
			f := newPackedFixture(t, stripeSize/imageSize, imageSize, 1)
			prepare(t, f)
			f.readFile(t, 1, imageSize)
			f.expect(t, 4, 4*(imageSize+2*cfs.BlockSize))
		})
	}
	t.Run("intact shard", func(t *testing.T) {
		f := newPackedFixture(t, 4, cfs.MaxPacked, 1)
		f.avoid(0)
		f.readFile(t, 1, cfs.MaxPacked)
		f.expect(t, 1, cfs.MaxPacked)
	})
}

func TestInterleavedRecords(t *testing.T) {
	testkit.Slow(t)
	const count = 1000
	f := newPackedFixture(t, count, recordSize, 2)
	size := len(f.content)
	t.Run("sequential", func(t *testing.T) {
		var s Streams
		for known := range slices.Chunk(f.records, count/2) { // Extents arrive in batches.
			for i, x := range known {
				if f.read(t, &s, known, x.Off, x.Len); i == 300 {
					testkit.Eventually(t, "read-ahead leads by 4 MiB", func() bool { return f.Cached(&known[i+90]) })
				}
			}
		}
		f.expect(t, count/10, size+size/100)
	})
	t.Run("large reads without read-ahead", func(t *testing.T) {
		for off := 0; off < size; off += 1 << 20 {
			f.read(t, new(Streams), f.records, uint64(off), uint64(min(1<<20, size-off)))
		}
		f.expect(t, count/7, size+size/50)
	})
	for _, test := range []struct{ records, stride int }{{1, 64}, {1, 5}, {4, 64}, {4, 8}} {
		t.Run(fmt.Sprintf("%d of every %d", test.records, test.stride), func(t *testing.T) {
			var s Streams
			read := 0
			for i := 0; i < count; i += test.stride {
				f.read(t, &s, f.records, f.records[i].Off, uint64(test.records*recordSize))
				read += test.records
			}
			f.expect(t, read*13/10, read*(recordSize+2*cfs.BlockSize))
		})
	}
}

// A file with clones can name the bytes of a stripe in any order, and more than once.
func TestOverlappingExtentsOfOneStripe(t *testing.T) {
	f := newFixture(t, encrypted(Config{NoHedge: true}))
	rng := rand.New(rand.NewPCG(1, 2))
	var extents []cfs.Extent
	var want []byte
	for i := range 100 {
		off := rng.Uint64N(stripeSize)
		x := f.extent.Slice(off, min(off+1+rng.Uint64N(1<<(i%20)), stripeSize))
		x.Off = uint64(len(want))
		extents, want = append(extents, x), append(want, f.data[off:][:x.Len]...)
	}
	read := func(confirmed bool) error {
		p := make([]byte, len(want))
		err := f.Read(t.Context(), extents, 0, p, confirmed)
		if err == nil && !bytes.Equal(p, want) {
			t.Error("Read returned wrong data")
		}
		return err
	}
	must(t, read(false))
	f.Prefetch(extents[:30])
	must(t, read(false))
	f.remove(0, 2)
	must(t, read(true))
	if err := read(false); !errors.Is(err, ErrShardMissing) {
		t.Errorf("Read = %v, want ErrShardMissing", err)
	}
}
