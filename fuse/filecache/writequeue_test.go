package filecache

import (
	"bytes"
	"context"
	"errors"
	"math/rand/v2"
	"os"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/internal/testkit"
)

// gatedFill is a Fill whose background writes wait until open is closed.
type gatedFill struct {
	*Fill
	open   chan struct{}
	err    error // replaces the result of the writes
	writes []int // their sizes
}

func newGatedFill(t *testing.T, c *Cache, k Key) *gatedFill {
	w, err := c.CreateSparse(k)
	check(t, err)
	g := &gatedFill{Fill: w, open: make(chan struct{})}
	w.queue.write = func(data [][]byte, off uint64, aligned bool) error {
		<-g.open
		if g.writes = append(g.writes, totalBytes(data)); g.err != nil {
			return g.err
		}
		return w.writeAt(data, off, aligned)
	}
	return g
}

func offer(t *testing.T, w *Fill, data []byte, start, end int) bool {
	t.Helper()
	stored, err := w.Offer(data[start:end], uint64(start))
	check(t, err)
	return stored
}

func randomBytes(n int) []byte {
	data := make([]byte, n)
	_, _ = rand.NewChaCha8([32]byte{}).Read(data)
	return data
}

// wantCopy commits w, and checks the copy's content and checksum with a new Cache.
func wantCopy(t *testing.T, w *Fill, dir string, want []byte) {
	t.Helper()
	check(t, errors.Join(w.Sync(), w.Commit(), w.c.Close()))
	if pending := w.c.Stats().PendingBytes; pending != 0 {
		t.Errorf("%d bytes are still pending", pending)
	}
	f := openAt(t, dir, 0).Get(w.e.key)
	if f == nil {
		t.Fatal("the copy is missing, or its checksum is wrong")
	}
	got, err := os.ReadFile(f.Name())
	check(t, errors.Join(err, f.Close()))
	if !bytes.Equal(got, want) {
		t.Error("the copy differs")
	}
}

func TestOfferSkipsWhileTheDiskLags(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		const step, extra = 1 << 20, 3 << 20
		dir, data := t.TempDir(), randomBytes(DefaultBufferBytes+extra)
		c := openAt(t, dir, 0)
		w := newGatedFill(t, c, key(1, 1, len(data)))
		for off := 0; off < len(data); off += step {
			stored := offer(t, w.Fill, data, off, off+step)
			if pending := c.Stats().PendingBytes; stored != (off < DefaultBufferBytes) || pending > DefaultBufferBytes {
				t.Fatalf("at offset %d: stored is %t, and %d bytes are pending", off, stored, pending)
			}
		}
		want := Progress{StoredBytes: DefaultBufferBytes, MissingBytes: extra, SkippedBytes: extra, LongestRunBytes: uint64(len(data))}
		if got := w.Progress(); got != want || c.Stats().SkippedBytes != extra {
			t.Errorf("got %+v and %+v, want %+v", got, c.Stats(), want)
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if err := c.AwaitBuffers(ctx); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("waiting for buffers: got %v, want a timeout", err)
		}
		close(w.open)
		check(t, c.AwaitBuffers(t.Context()))
		off, n := w.FirstGap()
		if !offer(t, w.Fill, data, int(off), int(off+n)) || w.Progress().SkippedBytes != 0 {
			t.Fatalf("after the disk has caught up: %+v", w.Progress())
		}
		wantCopy(t, w.Fill, dir, data)
	})
}

func TestSyncWaitsForMergedWrites(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		dir, data := t.TempDir(), randomBytes(blockBytes+2*bufferBytes+5)
		c := openAt(t, dir, 0)
		w := newGatedFill(t, c, key(1, 1, len(data)))
		for off := 0; off < len(data); off += blockBytes {
			offer(t, w.Fill, data, off, min(off+blockBytes, len(data)))
			synctest.Wait()
		}
		synced := make(chan error, 1)
		go func() { synced <- w.Sync() }()
		if synctest.Wait(); len(synced) > 0 || c.Stats().PendingBytes != 4*bufferBytes {
			t.Errorf("with blocked writes: %d results of Sync, %+v", len(synced), c.Stats())
		}
		close(w.open)
		check(t, <-synced)
		if want := []int{blockBytes, 2 * bufferBytes, 5}; !slices.Equal(w.writes, want) {
			t.Errorf("writes of %v bytes, want %v", w.writes, want)
		}
		wantCopy(t, w.Fill, dir, data)
	})
}

func TestOffersOfAnyAlignmentAndOrder(t *testing.T) {
	dir, data := t.TempDir(), randomBytes(6<<20+77)
	w, err := openAt(t, dir, 0).CreateSparse(key(1, 1, len(data)))
	check(t, err)
	for random := rand.New(rand.NewPCG(1, 2)); w.Progress().MissingBytes > 0; {
		unit := []int{1, blockBytes}[random.IntN(2)]
		start := max(0, random.IntN(len(data)+bufferBytes)-bufferBytes) / unit * unit
		offer(t, w, data, start, min(start+random.IntN(4*bufferBytes)/unit*unit, len(data)))
	}
	wantCopy(t, w, dir, data)
}

func TestFailedWriteIsNeverCommitted(t *testing.T) {
	for name, end := range map[string]func(*Fill) error{
		"offer": func(w *Fill) error {
			_, err := w.Offer([]byte{1}, 1)
			return errors.Join(err, w.Abort())
		},
		"sync":   func(w *Fill) error { return errors.Join(w.Sync(), w.Abort()) },
		"commit": (*Fill).Commit,
	} {
		testkit.Bubble(t, func(t *testing.T) {
			dir, size := t.TempDir(), 1
			if name == "offer" {
				size = 2
			}
			c := openAt(t, dir, 0)
			w := newGatedFill(t, c, key(1, 1, size))
			offer(t, w.Fill, []byte{1}, 0, 1)
			w.err = unix.EIO
			close(w.open)
			synctest.Wait()
			if err := end(w.Fill); !errors.Is(err, unix.EIO) || c.Stats() != (Stats{}) || len(files(t, dir)) != 0 {
				t.Errorf("%s: got %v, %+v and the files %v", name, err, c.Stats(), files(t, dir))
			}
		})
	}
}

func TestAbortDiscardsPendingWrites(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		dir, old := t.TempDir(), make([]byte, 3*bufferBytes)
		c := openAt(t, dir, 0)
		w := newGatedFill(t, c, key(1, 1, len(old)))
		offer(t, w.Fill, old, 0, bufferBytes)
		synctest.Wait()
		offer(t, w.Fill, old, bufferBytes, len(old))
		check(t, w.Abort())
		if got := c.Stats(); got != (Stats{PendingBytes: bufferBytes}) || len(files(t, dir)) != 0 {
			t.Errorf("with one write in flight: %+v and the files %v", got, files(t, dir))
		}

		// The late write must not reach the next file, which may have the same descriptor.
		data := randomBytes(len(old))
		next, err := c.CreateSparse(key(1, 2, len(data)))
		check(t, err)
		offer(t, next, data, 0, len(data))
		synctest.Wait()
		close(w.open)
		if synctest.Wait(); len(w.writes) != 1 {
			t.Errorf("the aborted fill made writes of %v bytes, want only the first", w.writes)
		}
		wantCopy(t, next, dir, data)
	})
}

func TestWriteFallsBackFromDirectIO(t *testing.T) {
	file, err := os.Create(t.TempDir() + "/f")
	check(t, err)
	defer file.Close()
	// A file system that needs alignment refuses this offset, as it would a larger block size.
	f, data := &partFile{File: file}, randomBytes(minDirectBytes)
	check(t, f.writeBuffers([][]byte{data}, 1, true))
	if got, err := os.ReadFile(file.Name()); err != nil || !bytes.Equal(got[1:], data) {
		t.Errorf("read %d bytes, %v; want the data after one byte", len(got), err)
	}
}

func TestExhaustedPoolResumesAtHalf(t *testing.T) {
	p, err := newBufferPool(1)
	check(t, err)
	var buffers [][]byte
	for p.reserve(1) {
		buffers = append(buffers, p.get())
	}
	if got := p.usedBytes(); got != minBufferBytes {
		t.Fatalf("the smallest pool has %d bytes, want %d", got, minBufferBytes)
	}
	half := len(buffers) / 2
	if p.put(buffers[1:half]...); p.reserve(1) {
		t.Error("a buffer was granted before half were free")
	}
	if p.put(buffers[0]); !p.reserve(half) {
		t.Error("the free half was refused")
	}
}
