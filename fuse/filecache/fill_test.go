package filecache

import (
	"bytes"
	"errors"
	"math/rand/v2"
	"testing"

	"github.com/claudefs/claudefs/cfs"
)

func TestStoreInAnyOrder(t *testing.T) {
	const size = 5000
	c, k := openAt(t, t.TempDir(), 1<<20), key(1, 7, size)
	w, err := c.CreateSparse(k)
	check(t, err)
	random, model := rand.New(rand.NewPCG(1, 2)), make([]byte, size)
	for w.Progress().MissingBytes > 0 {
		start := random.IntN(size+50) - 50
		start, end := max(start, 0), min(start+1+random.IntN(100), size)
		data := bytes.Repeat([]byte{7}, max(end-start, 0))
		check(t, w.Store(data, uint64(start)))
		copy(model[start:], data)
		if got, want := w.Progress().MissingBytes, bytes.Count(model, []byte{0}); got != uint64(want) {
			t.Fatalf("%d bytes are missing, want %d", got, want)
		}
		off, n := w.FirstGap()
		if n > 0 && (int(off) != bytes.IndexByte(model, 0) || bytes.IndexByte(model[off:off+n], 7) >= 0) {
			t.Fatalf("wrong first gap: %d bytes at %d", n, off)
		}
	}
	check(t, errors.Join(w.Sync(), w.Commit()))
	if !has(t, c, k) || c.Stats().Bytes != roundUp(size) {
		t.Errorf("after the commit: %+v", c.Stats())
	}
}

func TestStoreLimits(t *testing.T) {
	c := openAt(t, t.TempDir(), 3*blockBytes)
	if _, err := c.CreateSparse(key(1, 1, 3*blockBytes+1)); !errors.Is(err, cfs.NoSpace) {
		t.Errorf("a file larger than the cache: %v", err)
	}
	w, err := c.CreateSparse(key(1, 1, 3*blockBytes))
	check(t, err)
	if err := w.Store([]byte{1}, 3*blockBytes); !errors.Is(err, cfs.Invalid) {
		t.Errorf("a byte past the end: %v", err)
	}
	for i := range uint64(maxRanges) {
		check(t, w.Store([]byte{1}, 2*i))
	}
	if err := w.Store([]byte{1}, 2*maxRanges); !errors.Is(err, cfs.Overloaded) {
		t.Errorf("one range too many: %v", err)
	}
	other, err := c.Create(key(2, 1, 2*blockBytes))
	check(t, err)
	if err := w.Store(make([]byte, 2*blockBytes), 0); !errors.Is(err, cfs.NoSpace) {
		t.Errorf("space that another fill has reserved: %v", err)
	}
	check(t, errors.Join(w.Abort(), other.Abort()))
	if got := c.Stats().Bytes; got != 0 {
		t.Errorf("%d bytes are still reserved", got)
	}
}
