package filecache

import (
	"bytes"
	"errors"
	"log/slog"
	"math/rand/v2"
	"os"
	"testing"
	"testing/synctest"

	"github.com/claudefs/claudefs/internal/testkit"
)

// putRandom stores random content for k in overlapping parts of a random order, and returns it.
func putRandom(t *testing.T, c *Cache, k Key) []byte {
	t.Helper()
	const partBytes = 70001
	data := make([]byte, k.SizeBytes)
	_, _ = rand.NewChaCha8([32]byte{byte(k.Ino)}).Read(data)
	w, err := c.CreateSparse(k)
	check(t, err)
	for _, i := range rand.New(rand.NewPCG(1, 2)).Perm(len(data)/partBytes + 1) {
		check(t, w.Store(data[i*partBytes:min((i+1)*partBytes+9, len(data))], uint64(i*partBytes)))
	}
	check(t, errors.Join(w.Sync(), w.Commit()))
	return data
}

// wantReads checks reads of many sizes and alignments, also across the end of the file.
func wantReads(t *testing.T, c *Cache, k Key, data []byte) {
	t.Helper()
	for _, off := range []int{0, 1, blockBytes - 1, maxSumBlockBytes, len(data) - 3, len(data), len(data) + 1} {
		for _, size := range []int{1, blockBytes, minDirectBytes + 1, 2*maxReadBytes + 5} {
			p := make([]byte, size)
			n, ok := c.ReadAt(k, p, uint64(off))
			if want := data[min(off, len(data)):min(off+size, len(data))]; !ok || !bytes.Equal(p[:n], want) {
				t.Errorf("%d bytes at %d: got %d bytes (ok: %v), want %d equal ones", size, off, n, ok, len(want))
			}
		}
	}
}

func TestReadAt(t *testing.T) {
	dir, k := t.TempDir(), key(1, 1, 2*maxReadBytes+777)
	c := openAt(t, dir, 0)
	data := putRandom(t, c, k)
	wantReads(t, c, k, data)
	check(t, c.Close())

	// The next mount has no block checksums, and here it also has another block size.
	c = openAt(t, dir, 1<<50)
	if _, ok := c.ReadAt(k, make([]byte, 1), 0); ok {
		t.Error("an unverified copy was read")
	}
	testkit.Eventually(t, "the refused read has the copy verified", func() bool {
		_, ok := c.ReadAt(k, make([]byte, 1), 0)
		return ok
	})
	wantReads(t, c, k, data)
}

func TestReadAtDiscardsADamagedCopy(t *testing.T) {
	const size = 3*minDirectBytes + 1
	for name, damage := range map[string]func(f *File) error{
		"a flipped byte": func(f *File) error {
			_, err := f.WriteAt([]byte{0}, size-1)
			return err
		},
		"truncated": func(f *File) error { return f.Truncate(size - 1) },
		"removed":   func(f *File) error { return os.Remove(f.Name()) },
	} {
		for _, readBytes := range []int{1, size} {
			c, k := openAt(t, t.TempDir(), 0), key(1, 1, size)
			c.log = slog.New(slog.DiscardHandler)
			put(t, c, k)
			f := c.Get(k)
			check(t, errors.Join(damage(f), f.Close()))
			_, ok := c.ReadAt(k, make([]byte, readBytes), uint64(size-readBytes))
			if s := c.Stats(); ok || s.Files != 0 || s.Bytes != 0 || s.Damaged != 1 || s.ReadBytes != 0 {
				t.Errorf("%s, read of %d bytes: ok is %v, with %+v", name, readBytes, ok, s)
			}
		}
	}
}

func TestReadAtRefusesOtherVersions(t *testing.T) {
	c, k := openAt(t, t.TempDir(), 0), key(1, 5, 10)
	put(t, c, k)
	for _, step := range []struct {
		name string
		key  Key
		kept bool
	}{
		{"an older version", key(1, 4, 9), true},
		{"a generation that Revalidate may accept", key(1, 6, 10), true},
		{"other content", key(1, 6, 11), false},
	} {
		if _, ok := c.ReadAt(step.key, make([]byte, 1), 0); ok || c.Has(k) != step.kept {
			t.Errorf("%s: ok is %v, and the copy is kept: %v", step.name, ok, c.Has(k))
		}
	}
}

func TestReadAtKeepsCopiesDuringAStall(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		c, k := openAt(t, t.TempDir(), 0), key(1, 1, 10)
		c.disk.log = slog.New(slog.DiscardHandler)
		put(t, c, k)
		for range maxDiskCalls { // The next call waits, as on a disk that does not respond.
			c.disk.slots <- struct{}{}
		}
		p := make([]byte, 10)
		_, ok := c.ReadAt(k, p, 0)
		for range maxDiskCalls {
			<-c.disk.slots
		}
		synctest.Wait()
		if ok || p[0] != 0 {
			t.Errorf("ok is %v, and the abandoned read has left %v in the caller's buffer", ok, p)
		}
		if _, ok := c.ReadAt(k, p, 0); !ok || p[0] != 1 {
			t.Errorf("after the stall, ok is %v and the data is %v", ok, p)
		}
	})
}

func TestBlockSizeBoundsTheChecksums(t *testing.T) {
	for limit, want := range map[int64]uint64{1: 4 << 10, 64 << 30: 4 << 10, 100 << 30: 8 << 10, 2 << 40: 128 << 10, 1 << 62: 128 << 10} {
		if got := sumBlockBytes(limit); got != want {
			t.Errorf("a cache of %d bytes has blocks of %d, want %d", limit, got, want)
		}
	}
}
