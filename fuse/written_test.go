package fuse

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	dto "github.com/prometheus/client_model/go"
	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/fuse/filecache"
	"github.com/claudefs/claudefs/fuse/internal/passthrough"
	"github.com/claudefs/claudefs/internal/testkit"
)

// newWriteBed is a mount on which the kernel writes files by itself.
// Sizes of package passthrough: a hashed block, and one read of a push.
const hashBlockBytes, fillBytes = 64 << 10, 4 << 20

func newWriteBed(t testing.TB) *passBed {
	return newWriteBedIn(t, t.TempDir(), time.Hour) // Tests count writes.
}

// newWriteBedIn is newWriteBed with a given cache directory and Tuning.StoreInterval.
func newWriteBedIn(t testing.TB, cacheDir string, storeInterval time.Duration) *passBed {
	b := &passBed{TB: t, m: newMemFS(), keep: cacheDir, metrics: NewMetrics(nil), writes: true}
	b.m.tuning.StoreInterval = storeInterval
	b.m.ttl = 0 // another mount's change is seen at once
	b.open(t, 64<<20)
	return b
}

func (b *passBed) openFile(name string, flags int) *os.File {
	b.Helper()
	f, err := os.OpenFile(b.path(name), flags, 0o644)
	check(b, err)
	b.Cleanup(func() { f.Close() })
	return f
}

// written waits until nothing of a file is on its way.
func (b *passBed) written() {
	b.Helper()
	testkit.Eventually(b, "everything that was written is in the cluster", func() bool { return !b.s.fs.pass.AnyWritten() })
	testkit.Eventually(b, "its inode to be closed", func() bool { return len(b.s.fs.pass.Inodes()) == 0 })
}

// TestWrittenWithoutRequests: a new file and an emptied one are written without a request; the cluster has them at fsync and at close.
func TestWrittenWithoutRequests(t *testing.T) {
	b := newWriteBed(t)
	for i, flags := range []int{os.O_WRONLY | os.O_CREATE | os.O_EXCL, os.O_RDWR | os.O_TRUNC, os.O_WRONLY | os.O_TRUNC | os.O_APPEND} {
		before, data := b.count(passthrough.Written), pattern(i, 1<<20+12345)
		f := b.openFile("f", flags)
		_, err := f.Write(data[:700_000])
		check(t, err)
		if st, err := os.Stat(b.path("f")); err != nil || st.Size() != 700_000 {
			t.Errorf("%d: the size is %v, %v", i, st, err)
		}
		check(t, f.Sync())
		b.want("after fsync", b.cluster("f"), data[:700_000])
		_, err = f.Write(data[700_000:])
		check(t, err)
		was, err := f.Stat()
		check(t, err)
		writes := b.m.count("write")
		if i == 0 && writes > 1+700_000/fillBytes {
			t.Errorf("%d writes reached the cluster for one fsync", writes)
		}
		check(t, f.Close())
		b.want("after close", b.cluster("f"), data)
		b.written()
		if st, err := os.Stat(b.path("f")); err != nil || !st.ModTime().Equal(was.ModTime()) || st.Size() != int64(len(data)) {
			t.Errorf("%d: after the close %v of %v (%v), before it %v", i, st.Size(), st.ModTime(), err, was.ModTime())
		}
		if got := b.count(passthrough.Written) - before; got != 1 {
			t.Errorf("%d: %d opens were passed through", i, got)
		}
	}
	var requests dto.Metric
	check(t, b.metrics.requests[opWrite].Write(&requests))
	if n := requests.GetCounter().GetValue(); n != 0 {
		t.Errorf("%v WRITE requests", n)
	}
	testkit.Eventually(b, "nothing to be left in the directory", func() bool {
		left, err := filepath.Glob(b.keep + "/files/*")
		check(t, err)
		return len(left) == 0
	})
}

// TestWrittenBySeveralHandles: all who have such a file open see what each writes; those whose writes are requests too.
func TestWrittenBySeveralHandles(t *testing.T) {
	b := newWriteBed(t)
	want := pattern(1, 300_000)
	one := b.openFile("f", os.O_RDWR|os.O_CREATE)
	_, err := one.WriteAt(want, 0)
	check(t, err)
	two, reader := b.openFile("f", os.O_RDWR), b.openFile("f", os.O_RDONLY)
	synced, end := b.openFile("f", os.O_RDWR|os.O_SYNC), b.openFile("f", os.O_WRONLY|os.O_APPEND|os.O_SYNC)
	for i, w := range []*os.File{one, two, synced, one, synced, two} {
		part := pattern(10+i, 5000)
		copy(want[i*4000:], part)
		_, err := w.WriteAt(part, int64(i*4000))
		check(t, err)
		_, err = end.Write(part[:100])
		check(t, err)
		want = append(want, part[:100]...)
		for _, r := range []*os.File{one, two, synced, reader} {
			b.want("by another handle", content(t, r), want)
		}
	}
	for _, f := range []*os.File{synced, end, one, reader, two} {
		check(t, f.Close())
	}
	b.want("in the cluster", b.cluster("f"), want)
	b.written()
	b.want("opened again", b.read("f"), want)
}

func (b *passBed) read(name string) []byte {
	got, err := os.ReadFile(b.path(name))
	check(b, err)
	return got
}

// TestWrittenAtRandom does to a file that the kernel writes by itself what it does to a local one.
func TestWrittenAtRandom(t *testing.T) {
	testkit.Slow(t)
	b := newWriteBed(t)
	local, err := os.Create(t.TempDir() + "/f")
	check(t, err)
	defer local.Close()
	f := b.openFile("f", os.O_RDWR|os.O_CREATE)
	other := b.openFile("other", os.O_RDWR|os.O_CREATE)
	_, err = other.Write(pattern(99, 500_000))
	check(t, err)
	rng := rand.New(rand.NewPCG(3, 4))
	const most = 600_000
	for n := range 400 {
		off, length := rng.Int64N(most), 1+rng.Int64N(100_000)
		what := rng.IntN(9)
		for _, to := range []*os.File{f, local} {
			switch what {
			case 0, 1, 2:
				_, err = to.WriteAt(pattern(n, int(length)), off)
			case 3:
				err = to.Truncate(off)
			case 4:
				err = unix.Fallocate(int(to.Fd()), unix.FALLOC_FL_PUNCH_HOLE|unix.FALLOC_FL_KEEP_SIZE, off, length)
			case 5:
				err = unix.Fallocate(int(to.Fd()), 0, off, length)
			case 6: // what a mapping stores
				var st unix.Stat_t
				check(t, unix.Fstat(int(to.Fd()), &st))
				if st.Size == 0 {
					break
				}
				var mem []byte
				mem, err = unix.Mmap(int(to.Fd()), 0, int(st.Size), unix.PROT_READ|unix.PROT_WRITE, unix.MAP_SHARED)
				check(t, err)
				copy(mem[off%st.Size:], pattern(n, 3000))
				err = unix.Munmap(mem)
			case 7:
				from := io.NewSectionReader(other, off/2, length)
				if to == f {
					at, o := off/2, off
					for left := int(length); left > 0 && err == nil; {
						var got int
						if got, err = unix.CopyFileRange(int(other.Fd()), &at, int(f.Fd()), &o, left, 0); got == 0 {
							break
						}
						left -= got
					}
				} else {
					_, err = io.Copy(io.NewOffsetWriter(local, off), from)
				}
			}
			if err != nil {
				t.Fatalf("%d: %d of %d at %d: %v", n, what, length, off, err)
			}
		}
		if what == 8 || n%20 == 0 {
			check(t, f.Sync())
			if got := b.cluster("f"); !bytes.Equal(got, content(t, local)) {
				t.Fatalf("%d: the cluster has something else after fsync", n)
			}
		}
		if got := content(t, f); !bytes.Equal(got, content(t, local)) {
			t.Fatalf("%d: another content after %d of %d at %d", n, what, length, off)
		}
	}
	check(t, f.Close())
	b.want("after close", b.cluster("f"), content(t, local))
}

// TestWrittenMmapThenClose: what is stored through a mapping after the last close gets there too.
func TestWrittenMmapThenClose(t *testing.T) {
	b := newWriteBedIn(t, t.TempDir(), time.Millisecond)
	want := pattern(1, passBytes)
	f := b.openFile("f", os.O_RDWR|os.O_CREATE)
	_, err := f.Write(want)
	check(t, err)
	m := mapFile(t, b.path("f"), "rw")
	check(t, f.Close())
	b.want("after close", b.cluster("f"), want)
	if got := m.tell("poke"); got != "done" {
		t.Fatalf("%q", got)
	}
	want[mapByte] = 'Z'
	testkit.Eventually(t, "the store is in the cluster", func() bool { return bytes.Equal(b.cluster("f"), want) })
	m.end()
	b.written()
}

// backingFD returns the daemon's own descriptor of the backing file with the given size. Opening
// that file again would keep it in use.
func (b *passBed) backingFD(size int64) int {
	links, err := filepath.Glob("/proc/self/fd/*")
	check(b, err)
	for _, link := range links {
		target, _ := os.Readlink(link) // It may have been closed.
		if info, err := os.Stat(link); err == nil && strings.HasPrefix(target, b.keep) && info.Size() == size {
			fd, err := strconv.Atoi(filepath.Base(link))
			check(b, err)
			return fd
		}
	}
	b.Fatalf("no backing file has %d bytes", size)
	return -1
}

// TestOpenAwaitsALongComparison: the last comparison of a local file may take longer than the mount's timeout, as long as it gets on.
func TestOpenAwaitsALongComparison(t *testing.T) {
	const parts, each = 30, 50 * time.Millisecond
	b := newWriteBed(t)
	b.s.fs.timeoutNS.Store(int64(parts * each / 2))
	f := b.openFile("f", os.O_RDWR|os.O_CREATE)
	_, err := f.WriteAt(pattern(1, 2*parts*hashBlockBytes), 0)
	check(t, errors.Join(err, f.Sync()))
	// What a mapping would store between the last FLUSH and the last comparison.
	local := b.backingFD(2 * parts * hashBlockBytes)
	store := sync.OnceValue(func() (err error) {
		for i := int64(0); i < parts && err == nil; i++ {
			_, err = unix.Pwrite(local, []byte("stored"), 2*i*hashBlockBytes)
		}
		return err
	})
	slow := func(_ context.Context, call string, _ cfs.Ino) error {
		switch call {
		case "close":
			return store()
		case "write":
			time.Sleep(each)
		}
		return nil
	}
	b.m.before.Store(&slow)
	check(t, f.Close())
	testkit.Eventually(t, "the release", func() bool { return b.m.count("close") > 0 })
	got := b.read("f")
	b.m.before.Store(nil)
	if n := bytes.Count(got, []byte("stored")); n != parts {
		t.Errorf("%d stores of %d are there", n, parts)
	}
	b.want("the cluster, when the open has returned", b.cluster("f"), got)
}

// TestWrittenUnlinkAndRename: names may change meanwhile.
func TestWrittenUnlinkAndRename(t *testing.T) {
	b := newWriteBed(t)
	f, g := b.openFile("f", os.O_WRONLY|os.O_CREATE), b.openFile("g", os.O_RDWR|os.O_CREATE)
	data := pattern(4, 200_000)
	for i, w := range []*os.File{f, g} {
		_, err := w.Write(data[:100_000])
		check(t, err)
		if i == 0 {
			check(t, os.Rename(b.path("f"), b.path("h")))
		} else {
			check(t, os.Remove(b.path("g")))
		}
		_, err = w.Write(data[100_000:])
		check(t, err)
	}
	b.want("of a file without a name", content(t, g), data)
	check(t, errors.Join(f.Close(), g.Close()))
	b.want("renamed", b.cluster("h"), data)
	b.written()
}

// TestWrittenStaysOpen: the cluster gets what is written to a file that nobody syncs or closes.
func TestWrittenStaysOpen(t *testing.T) {
	b := newWriteBed(t)
	f, want := b.openFile("f", os.O_WRONLY|os.O_CREATE), pattern(1, 100_000)
	for n := 30_000; n <= len(want); n += 35_000 {
		_, err := f.WriteAt(want[:n], 0)
		check(t, err)
		b.s.fs.pass.WriteBack()
		b.want("while it is open", b.cluster("f"), want[:n])
	}
}

// TestWrittenHole: a request for a hole does not meet the end of the file there, however far the data behind it is.
func TestWrittenHole(t *testing.T) {
	b := newWriteBed(t)
	for blocks := range int64(5) {
		name := fmt.Sprint("f", blocks)
		f := b.openFile(name, os.O_RDWR|os.O_CREATE)
		_, err := f.WriteAt([]byte("data"), (1+blocks)*hashBlockBytes)
		check(t, err)
		to := b.openFile(name+".copy", os.O_WRONLY|os.O_CREATE)
		if n, err := unix.CopyFileRange(int(f.Fd()), nil, int(to.Fd()), nil, 8, 0); n != 8 {
			t.Errorf("%d bytes of a hole of %d blocks are copied, %v", n, 1+blocks, err)
		}
	}
}

// TestWrittenAndUnmounted: who unmounts while a file is open loses nothing that was written to it, though the daemon ends then.
func TestWrittenAndUnmounted(t *testing.T) {
	b := newWriteBed(t)
	f, want := b.openFile("f", os.O_WRONLY|os.O_CREATE), pattern(1, 100_000)
	_, err := f.Write(want)
	check(t, err)
	check(t, b.s.Unmount())
	b.want("after it", b.cluster("f"), want)
	check(t, f.Close())
}

// TestWrittenPrivileges: set-user-ID that is given while the file is open lasts until it is written to.
func TestWrittenPrivileges(t *testing.T) {
	b := newWriteBed(t)
	f := b.openFile("f", os.O_WRONLY|os.O_CREATE)
	_, err := f.Write(pattern(1, 5000))
	check(t, err)
	check(t, unix.Fchmod(int(f.Fd()), 0o4755))
	check(t, f.Sync())
	if m := b.attr("f").Mode; m&cfs.ModeSetuid == 0 {
		t.Errorf("mode %o after a chmod", m)
	}
	_, err = f.Write([]byte("more"))
	check(t, err)
	check(t, f.Close())
	if m := b.attr("f").Mode; m&cfs.ModeSetuid != 0 {
		t.Errorf("mode %o after a write", m)
	}
	b.written()
	check(t, unix.Chmod(b.path("f"), 0o4755))
	f = b.openFile("f", os.O_WRONLY|os.O_TRUNC)
	check(t, f.Close())
	if passed, fell := b.count(passthrough.Written), b.count(passthrough.Privileged); passed != 1 || fell != 1 {
		t.Errorf("%d opens were passed through and %d fell back for privileges, want one of each", passed, fell)
	}
}

// TestWrittenWithoutRoom: with little room files are written as without the directory; where the room goes later the writer is told, and what was
// written before is there.
func TestWrittenWithoutRoom(t *testing.T) {
	testkit.NeedFUSE(t)
	keep := t.TempDir()
	if out, err := exec.Command("mount", "-t", "tmpfs", "-o", "size=300m", "tmpfs", keep).CombinedOutput(); err != nil {
		testkit.Missing(t, "no tmpfs: %s", out)
	}
	t.Cleanup(func() { unix.Unmount(keep, unix.MNT_DETACH) })
	b := newWriteBedIn(t, keep, time.Hour) // Tests count writes.
	f := b.openFile("f", os.O_WRONLY|os.O_CREATE)
	data := pattern(1, 1<<20)
	_, err := f.Write(data)
	check(t, err)
	check(t, b.openFile("sparse", os.O_WRONLY|os.O_CREATE).Truncate(8<<20))
	fill, err := os.Create(keep + "/other")
	check(t, err)
	defer fill.Close()
	check(t, unix.Fallocate(int(fill.Fd()), 0, 0, 298<<20))
	total := len(data)
	for err == nil && total < 8<<20 {
		var n int
		n, err = f.Write(data)
		total += n
	}
	if !errors.Is(err, syscall.ENOSPC) {
		t.Errorf("%d bytes were written: %v", total, err)
	}
	check(t, f.Close())
	b.want("what was written", b.cluster("f"), bytes.Repeat(data, 8)[:total])
	_, err = b.openFile("sparse", os.O_WRONLY|os.O_SYNC).WriteAt(bytes.Repeat(data, 4), 8192)
	wantErrno(t, "a synced write that the local file would undo", err, unix.ENOSPC)
	g := b.openFile("g", os.O_WRONLY|os.O_CREATE)
	_, err = g.Write(bytes.Repeat(data, 4))
	check(t, err)
	check(t, g.Close())
	b.want("written by requests", b.cluster("g"), bytes.Repeat(data, 4))
	if b.count(passthrough.NoSpace) != 1 {
		t.Error("no open fell back for lack of room")
	}
}

// TestWrittenBeforeACrash: what was being written when a mount died is discarded, and one line says so.
func TestWrittenBeforeACrash(t *testing.T) {
	dir, out := t.TempDir(), &strings.Builder{}
	cfg := filecache.Config{Dir: dir, ClusterID: "c", Logger: testLogger(t)}
	c, err := filecache.Open(cfg)
	check(t, err)
	f, err := c.Write(7)
	check(t, err)
	_, err = f.Write(pattern(1, 5000))
	check(t, err)
	check(t, c.Close()) // and not the file
	cfg.Logger = slog.New(slog.NewTextHandler(out, nil))
	c, err = filecache.Open(cfg)
	check(t, err)
	defer c.Close()
	if s := out.String(); strings.Count(s, "\n") != 1 || !strings.Contains(s, "files=1 bytes=5000") {
		t.Errorf("the log says %q", s)
	}
	if left, err := os.ReadDir(dir + "/files"); err != nil || len(left) != 0 {
		t.Errorf("%v %v", left, err)
	}
}
