package fuse

import (
	"context"
	"errors"
	"math/rand/v2"
	"os"
	"sync"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/fuse/internal/passthrough"
	"github.com/claudefs/claudefs/internal/cachectl"
	"github.com/claudefs/claudefs/internal/testkit"
)

// newFillBed returns a mount with an uncached file "f", and the file's content. Opens wait for a
// RELEASE however late it is.
func newFillBed(t *testing.T, cacheBytes int64, size int) (*passBed, []byte) {
	b := newTunedBed(t, cacheBytes, passthrough.Tuning{ReleaseGrace: time.Minute})
	return b, b.uncached("f", size)
}

// uncached creates a file that is in neither the cache directory nor the page cache.
func (b *passBed) uncached(name string, size int) []byte {
	want := pattern(1, size)
	check(b, os.WriteFile(b.path(name), want, 0o644))
	drop(b, b.path(name))
	b.idle(name)
	return want
}

// readDirect reads the given blocks of "f" with O_DIRECT through one handle, and checks the data.
func (b *passBed) readDirect(want []byte, blockBytes int, blocks []int) {
	f, err := os.OpenFile(b.path("f"), os.O_RDONLY|unix.O_DIRECT, 0)
	if err != nil {
		b.Error(err)
		return
	}
	defer f.Close()
	b.readBlocks(f, want, blockBytes, blocks)
}

func (b *passBed) readBlocks(f *os.File, want []byte, blockBytes int, blocks []int) {
	buf := make([]byte, blockBytes)
	for _, block := range blocks {
		off := block * blockBytes
		n, _ := f.ReadAt(buf, int64(off)) // A failed read is short.
		b.want("a block", buf[:n], want[off:min(off+blockBytes, len(want))])
	}
}

func (b *passBed) openDirect() *os.File {
	f, err := os.OpenFile(b.path("f"), os.O_RDONLY|unix.O_DIRECT, 0)
	check(b, err)
	b.Cleanup(func() { f.Close() })
	return f
}

// countOwnReads returns a function that counts the reads that the daemon made without a request.
func (b *passBed) countOwnReads() func() int {
	var mu sync.Mutex
	reads := 0
	hook := func(ctx context.Context, call string, _ cfs.Ino) error {
		if _, requested := ctx.(*request); call == "read" && !requested {
			mu.Lock()
			defer mu.Unlock()
			reads++
		}
		return nil
	}
	b.m.before.Store(&hook)
	return func() int {
		mu.Lock()
		defer mu.Unlock()
		return reads
	}
}

func (b *passBed) control(name string, cmd cachectl.Command) (cachectl.Reply, error) {
	f, err := os.Open(b.path(name))
	if err != nil {
		return cachectl.Reply{}, err
	}
	defer f.Close()
	for {
		reply, err := cachectl.Do(f, cmd)
		if err != nil || cmd != cachectl.Warm || reply.State != cachectl.Partial {
			return reply, err
		}
	}
}

func (b *passBed) wantEmptyCache() {
	b.Helper()
	b.idle("f")
	// An unpinned file is closed in the background.
	testkit.Eventually(b, "the cache is empty", func() bool {
		names, err := os.ReadDir(b.keep + "/files")
		check(b, err)
		return len(names) == 0 && b.cache.Stats().Bytes == 0
	})
}

func TestFirstReadFillsTheCache(t *testing.T) {
	const blockBytes, blocks = 128 << 10, 25
	const size = (blocks-1)*blockBytes + 123
	for name, c := range map[string]struct {
		read     func(b *passBed, want []byte)
		ownReads int
	}{
		"buffered": {read: func(b *passBed, want []byte) {
			got, err := os.ReadFile(b.path("f"))
			check(b, err)
			b.want("the first read", got, want)
		}},
		"shuffled and repeated": {read: func(b *passBed, want []byte) {
			b.readDirect(want, blockBytes, append(rand.Perm(blocks/2), rand.Perm(blocks)...))
		}},
		"mapped": {read: func(b *passBed, want []byte) {
			f, err := os.Open(b.path("f"))
			check(b, err)
			defer f.Close()
			mem, err := unix.Mmap(int(f.Fd()), 0, size, unix.PROT_READ, unix.MAP_SHARED)
			check(b, err)
			// A system call takes the faults, so that the runtime can still run the daemon.
			check(b, errors.Join(unix.Madvise(mem, unix.MADV_POPULATE_READ), unix.Munmap(mem)))
		}},
		"a part by each reader": {read: func(b *passBed, want []byte) {
			var files []*os.File
			for range 5 {
				files = append(files, b.openDirect())
			}
			var wg sync.WaitGroup
			for i, f := range files {
				wg.Go(func() {
					defer f.Close()
					b.readBlocks(f, want, blockBytes, []int{i, i + 5, i + 10, i + 15, i + 20})
				})
			}
			wg.Wait()
		}},
		"all but the start": {ownReads: 1, read: func(b *passBed, want []byte) {
			b.readDirect(want, 1<<20, []int{1, 2, 3})
		}},
	} {
		t.Run(name, func(t *testing.T) {
			b, want := newFillBed(t, 8<<20, size)
			ownReads := b.countOwnReads()
			c.read(b, want)
			f := b.passed("f")
			before := b.m.count("read")
			b.want("the second read", content(t, f), want)
			if got := b.m.count("read") - before; got != 0 || ownReads() != c.ownReads {
				t.Errorf("%d READs in the second pass and %d extra fetches, want 0 and %d", got, ownReads(), c.ownReads)
			}
		})
	}
}

func TestOpenThatOvertakesReleaseIsPassedThrough(t *testing.T) {
	b, want := newFillBed(t, 1<<20, passBytes)
	hook := func(_ context.Context, call string, _ cfs.Ino) error {
		if call == "close" {
			time.Sleep(50 * time.Millisecond)
		}
		return nil
	}
	b.m.before.Store(&hook)
	b.readDirect(want, 1<<20, []int{0})
	b.want("the second read", content(t, b.passed("f")), want)
}

func TestOpenDoesNotWaitForADuplicatedDescriptor(t *testing.T) {
	b := newTunedBed(t, 1<<20, passthrough.Tuning{ReleaseGrace: time.Millisecond})
	want := b.uncached("f", passBytes)
	f := b.openDirect()
	b.readBlocks(f, want, 1<<20, []int{0})
	testkit.Eventually(t, "the file is cached", func() bool { return b.cached("f") })
	dup, err := unix.Dup(int(f.Fd()))
	check(t, errors.Join(err, unix.Close(dup)))
	before := b.count(passthrough.PagesInUse)
	b.readDirect(want, 1<<20, []int{0})
	if got := b.count(passthrough.PagesInUse) - before; got != 1 {
		t.Errorf("%d opens fell back to the page cache, want 1", got)
	}
}

func TestShortReadNeitherFetchesNorEvicts(t *testing.T) {
	b, want := newFillBed(t, 2<<20, 2<<20)
	b.make("other", pattern(2, 1<<20))
	ownReads := b.countOwnReads()
	b.readDirect(want, 4096, []int{0, 1, 100})
	b.idle("f")
	if st := b.cache.Stats(); ownReads() != 0 || st.Bytes != 1<<20 || !b.cached("other") {
		t.Errorf("%d extra fetches, %+v", ownReads(), st)
	}
}

func TestChangeBetweenReadsDiscardsTheFill(t *testing.T) {
	b, want := newFillBed(t, 4<<20, 2<<20)
	f := b.openDirect()
	b.readBlocks(f, want, 1<<20, []int{0})
	want = pattern(2, len(want))
	b.elsewhere("f", func(f *memFile) {
		_, err := f.Write(context.Background(), want, 0)
		check(t, err)
	})
	b.readBlocks(f, want, 1<<20, []int{1})
	check(t, f.Close())
	b.wantEmptyCache()
	b.readDirect(want, 1<<20, []int{0, 1})
	b.want("the new version", content(t, b.passed("f")), want)
}

func TestFailingCacheDiskDoesNotFailReads(t *testing.T) {
	testkit.NeedFUSE(t)
	b := &passBed{TB: t, m: newMemFS(), keep: t.TempDir(), metrics: NewMetrics(nil)}
	if err := unix.Mount("tmpfs", b.keep, "tmpfs", 0, "size=1m"); err != nil {
		testkit.Missing(t, "no tmpfs: %v", err)
	}
	t.Cleanup(func() { unix.Unmount(b.keep, unix.MNT_DETACH) })
	b.open(t, 8<<20)
	want := b.uncached("f", 3<<20)

	check(t, os.Remove(b.keep+"/files"))
	b.readDirect(want, 1<<20, []int{0, 1, 2})
	check(t, os.Mkdir(b.keep+"/files", 0o700))
	b.wantEmptyCache()

	b.readDirect(want, 1<<20, []int{0, 1, 2})
	b.wantEmptyCache()
	if _, err := b.control("f", cachectl.Warm); err != syscall.ENOSPC || b.cache.Stats().NoSpace != 1 {
		t.Errorf("warm: %v, %+v", err, b.cache.Stats())
	}
}

func TestCacheControl(t *testing.T) {
	b, want := newFillBed(t, 20<<20, 9<<20+1)
	wantState := func(name string, cmd cachectl.Command, state cachectl.State) {
		t.Helper()
		if reply, err := b.control(name, cmd); err != nil || reply.State != state || reply.LimitBytes != 20<<20 {
			t.Fatalf("request %#x on %s: %+v, %v; want %v", cmd, name, reply, err, state)
		}
	}
	wantState("f", cachectl.Status, cachectl.Absent)
	before := b.m.count("read")
	wantState("f", cachectl.Warm, cachectl.Cached)
	f := b.passed("f")
	b.want("after warm", content(t, f), want)
	if got := b.m.count("read") - before; got != 3 {
		t.Errorf("%d fetches, want 3", got)
	}

	dropAs := func(uid int) error {
		return asUserInTest(uid, func() error { _, err := b.control("f", cachectl.Drop); return err })
	}
	check(t, os.Chown(b.path("f"), 1000, 1000))
	wantState("f", cachectl.Warm, cachectl.Cached) // while it is pinned
	if err := dropAs(1001); !errors.Is(err, os.ErrPermission) || !b.cached("f") {
		t.Errorf("drop by another user: %v", err)
	}
	if err := dropAs(1000); err != nil || b.cached("f") {
		t.Errorf("drop by the owner: %v", err)
	}
	b.want("an open handle after drop", content(t, f), want)
	check(t, f.Close())
	b.wantEmptyCache()

	w, err := os.OpenFile(b.path("f"), os.O_WRONLY, 0)
	check(t, err)
	defer w.Close()
	if _, err := cachectl.Do(w, cachectl.Status); err != syscall.EBADF {
		t.Errorf("status through a write-only descriptor: %v", err)
	}
	if _, err := b.control("f", cachectl.Warm); err != syscall.EBUSY {
		t.Errorf("warm with a writer: %v", err)
	}
	for name, c := range map[string]struct {
		size  int64
		state cachectl.State
	}{"small": {100, cachectl.Small}, "large": {21 << 20, cachectl.TooLarge}} {
		check(t, errors.Join(os.WriteFile(b.path(name), nil, 0o644), os.Truncate(b.path(name), c.size)))
		wantState(name, cachectl.Warm, c.state)
	}
}
