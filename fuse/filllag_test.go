package fuse

import (
	"context"
	"os"
	"os/exec"
	"path/filepath"
	"sync"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/fuse/filecache"
	"github.com/claudefs/claudefs/internal/testkit"
)

// newFreezableBed returns a mount whose cache directory is on its own file system. freeze blocks
// all writes to that until thaw is called.
func newFreezableBed(t *testing.T) (b *passBed, freeze func() (thaw func())) {
	testkit.NeedFUSE(t)
	testkit.NeedPrograms(t, "mkfs.ext4", "fsfreeze")
	run := func(name string, args ...string) {
		if out, err := exec.Command(name, args...).CombinedOutput(); err != nil {
			t.Fatalf("%s %v: %v: %s", name, args, err, out)
		}
	}
	b = &passBed{TB: t, m: newMemFS(), keep: t.TempDir(), metrics: NewMetrics(nil)}
	b.m.ttl = 0
	image := filepath.Join(t.TempDir(), "image")
	run("mkfs.ext4", "-q", "-b", "4096", image, "128M")
	if out, err := exec.Command("mount", "-o", "loop", image, b.keep).CombinedOutput(); err != nil {
		testkit.Missing(t, "needs a loop device: %s", out)
	}
	t.Cleanup(func() { check(t, unix.Unmount(b.keep, unix.MNT_DETACH)) })
	b.open(t, 100<<20)
	return b, func() func() {
		run("fsfreeze", "-f", b.keep)
		thaw := sync.OnceFunc(func() { run("fsfreeze", "-u", b.keep) })
		t.Cleanup(thaw)
		return thaw
	}
}

// readWhileFrozen reads "f" in blocks of 1 MiB, and freezes the cache's disk after the first one.
func (b *passBed) readWhileFrozen(want []byte, freeze func() func()) (f *os.File, thaw func()) {
	f = b.openDirect()
	b.readBlocks(f, want, 1<<20, []int{0})
	testkit.Eventually(b, "the first block is written", func() bool { return b.cache.Stats().PendingBytes == 0 })
	thaw = freeze()
	for block := 1; block < len(want)>>20; block++ {
		b.readBlocks(f, want, 1<<20, []int{block})
		if pending, want := b.cache.Stats().PendingBytes, min(int64(block)<<20, filecache.DefaultBufferBytes); pending != want {
			b.Fatalf("%d bytes are pending after block %d, want %d", pending, block, want)
		}
	}
	if b.cached("f") {
		b.Error("the copy was published before it was written")
	}
	return f, thaw
}

func TestReadsDoNotWaitForTheCacheDisk(t *testing.T) {
	const skipped = 2 << 20
	b, freeze := newFreezableBed(t)
	want := b.uncached("f", 1<<20+filecache.DefaultBufferBytes+skipped)
	ownReads := b.countOwnReads()
	f, thaw := b.readWhileFrozen(want, freeze)
	check(t, f.Close())
	testkit.Eventually(t, "the skipped data is fetched", func() bool { return ownReads() > 0 })
	thaw()
	b.want("the second read", content(t, b.passed("f")), want)
	if st := b.cache.Stats(); st.SkippedBytes != skipped || st.PendingBytes != 0 || ownReads() != 1 {
		t.Errorf("%+v and %d extra fetches, want %d skipped bytes and one fetch", st, ownReads(), skipped)
	}
}

func TestChangeDuringPendingWritesDiscardsTheFill(t *testing.T) {
	for name, change := range map[string]func(*passBed) error{
		"truncation here": func(b *passBed) error { return os.Truncate(b.path("f"), 2<<20) },
		"write elsewhere": func(b *passBed) (err error) {
			b.elsewhere("f", func(f *memFile) { _, err = f.Write(context.Background(), []byte("new"), 1<<20) })
			return err
		},
	} {
		t.Run(name, func(t *testing.T) {
			b, freeze := newFreezableBed(t)
			f, thaw := b.readWhileFrozen(b.uncached("f", 3<<20), freeze)
			check(t, change(b))
			check(t, f.Close())
			thaw()
			b.wantEmptyCache()
			b.fetch("f")
			b.idle("f")
			b.want("the new version", content(t, b.passed("f")), b.cluster("f"))
		})
	}
}
