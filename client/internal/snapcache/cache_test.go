package snapcache

import (
	"context"
	"math"
	"math/rand/v2"
	"runtime"
	"strconv"
	"testing"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/testkit"
)

// tree answers queries about directories 1 to dirs, whose files have their inode numbers as names.
type tree struct {
	dirs, perDir int
	size         uint64
	inline       []byte
	queries      int
	files        int // whose extents it has sent
}

const firstFile = 10_000_000 // All names have the same length.

func snapshotIno(i int) cfs.Ino { return cfs.Ino(i).InSnapshot(1) }

func (tr *tree) file(i int) cfs.Opened {
	tr.files++
	x := cfs.Extent{Kind: cfs.ExtentStripe, Len: tr.size, Inline: tr.inline}
	return cfs.Opened{Attr: cfs.Attr{Ino: snapshotIno(i), Mode: cfs.ModeRegular, Size: tr.size}, Extents: []cfs.Extent{x}}
}

func (tr *tree) send(_ context.Context, q *cfs.Query) (*cfs.Answer, error) {
	tr.queries++
	named, _ := strconv.Atoi(q.Name) // It is 0 at the start of a listing.
	switch q.Kind {
	case cfs.QueryLookup:
		return &cfs.Answer{Attr: cfs.Attr{Ino: snapshotIno(named)}}, nil
	case cfs.QueryExtents:
		f := tr.file(int(q.Ino.Counter()))
		return &cfs.Answer{Attr: f.Attr, Extents: f.Extents}, nil
	}
	a, end := &cfs.Answer{}, firstFile+int(q.Dir.Counter())*tr.perDir
	for i := max(named+1, end-tr.perDir); i < end && !a.More; i++ {
		f := tr.file(i)
		a.Entries, a.Ahead = append(a.Entries, cfs.Dirent{Name: strconv.Itoa(i), Ino: f.Attr.Ino, Attr: &f.Attr}), append(a.Ahead, f)
		a.More = len(a.Entries) == int(q.Limit) && i+1 < end
	}
	return a, nil
}

// read looks up and opens files, and returns the queries for each.
func (tr *tree) read(t *testing.T, c *Cache, files []int) float64 {
	before := tr.queries
	for _, i := range files {
		a, err := c.Query(t.Context(), &cfs.Query{Kind: cfs.QueryLookup, Dir: snapshotIno(1 + i/tr.perDir), Name: strconv.Itoa(firstFile + i)})
		if err == nil {
			a, err = c.Query(t.Context(), &cfs.Query{Kind: cfs.QueryExtents, Ino: a.Attr.Ino, End: math.MaxUint64})
		}
		if err != nil || a.Attr.Ino != snapshotIno(firstFile+i) || len(a.Extents) != 1 {
			t.Fatalf("file %d: %+v, %v", i, a, err)
		}
	}
	return float64(tr.queries-before) / float64(len(files))
}

func (tr *tree) shuffled() []int { return rand.New(rand.NewPCG(1, 1)).Perm(tr.dirs * tr.perDir) }

func heapBytes() int64 {
	var m runtime.MemStats
	runtime.GC()
	runtime.ReadMemStats(&m)
	return int64(m.HeapAlloc)
}

func TestMillionFilesStayWithinTheLimit(t *testing.T) {
	testkit.Slow(t)
	testkit.Bulk(t)
	const limit = 64 << 20
	tr := &tree{dirs: 1000, perDir: 1000, size: 110_000}
	c, files := New(snapshotIno(1), limit, tr.send), tr.shuffled()
	before := heapBytes()
	tr.read(t, c, files)
	if used := heapBytes() - before; used > limit*5/4 || tr.files > len(files)*5/4 {
		t.Errorf("the cache takes %d MiB, and has fetched %d files", used>>20, tr.files)
	}
	runtime.KeepAlive(c)
	runtime.KeepAlive(files)
}

func TestLargeDirectory(t *testing.T) {
	tr := &tree{dirs: 1, perDir: 20_000, size: 110_000}
	if n := tr.read(t, New(snapshotIno(1), 64<<20, tr.send), tr.shuffled()); n > 0.02 {
		t.Errorf("a file took %.3f queries", n)
	}
}

func TestScanEvictsWhatItHasRead(t *testing.T) {
	tr := &tree{dirs: 200, perDir: 100, size: 110_000}
	files := make([]int, tr.dirs*tr.perDir)
	for i := range files {
		files[i] = i
	}
	c := New(snapshotIno(1), 1<<20, tr.send)
	if n := tr.read(t, c, files); n > 0.02 || c.bytes > 2<<20 {
		t.Errorf("a file took %.3f queries, and the cache has %d bytes", n, c.bytes)
	}
}

func TestSparseReaderPaysForItsPages(t *testing.T) {
	tr := &tree{dirs: 2000, perDir: 100, size: 4000, inline: make([]byte, 4000)}
	files := tr.shuffled()[:2000]
	tr.read(t, New(snapshotIno(1), 1<<30, tr.send), files)
	if limit := 2*len(files) + maxCredit/4000 + tr.perDir; tr.files > limit {
		t.Errorf("reading %d files has fetched %d, want at most %d", len(files), tr.files, limit)
	}
}
