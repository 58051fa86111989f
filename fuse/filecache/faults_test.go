package filecache

import (
	"errors"
	"hash/crc32"
	"log/slog"
	"math/rand/v2"
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/testkit"
)

func TestChecksumOfOverlappingStores(t *testing.T) {
	data := make([]byte, 3*verifyBytes+5)
	_, _ = rand.NewChaCha8([32]byte{}).Read(data)
	w, err := openAt(t, t.TempDir(), 0).CreateSparse(key(1, 1, len(data)))
	check(t, err)
	for _, i := range rand.New(rand.NewPCG(1, 2)).Perm(len(data)/7001 + 1) {
		check(t, w.Store(data[i*7001:min((i+1+i%4)*7001+9, len(data))], uint64(i*7001)))
	}
	check(t, w.Sync())
	if want := crc32.Checksum(data, crc32.MakeTable(crc32.Castagnoli)); uint32(w.e.label.sum) != want {
		t.Errorf("checksum %x, want %x", w.e.label.sum, want)
	}
	check(t, w.Abort())
}

func TestCopiesOfAnEarlierMountAreVerified(t *testing.T) {
	const size = 2*verifyBytes + 1
	dir := t.TempDir()
	c := openAt(t, dir, 0)
	intact, damaged, released := key(1, 1, size), key(2, 1, size), key(3, 1, 1)
	put(t, c, intact)
	put(t, c, damaged)
	f := c.Get(damaged)
	_, err := f.WriteAt([]byte{0}, size-1)
	check(t, errors.Join(err, f.Close(), c.Close()))
	// Releases up to 0.2.0 named a copy by its key alone.
	check(t, os.WriteFile(filepath.Join(c.dir, released.name()), []byte{1}, 0o600))

	c = openAt(t, dir, 0)
	if !has(t, c, intact) || has(t, c, damaged) || has(t, c, released) || len(files(t, dir)) != 1 {
		t.Errorf("want only the intact copy, have %v", files(t, dir))
	}
	if c.Verify(intact) != nil {
		t.Error("a copy is verified twice")
	}
}

func TestRevalidateAfterARestart(t *testing.T) {
	dir := t.TempDir()
	c := openAt(t, dir, 0)
	w, err := c.Create(key(1, 1, 1))
	check(t, err)
	w.SetFingerprint(7)
	check(t, errors.Join(w.Store([]byte{1}, 0), w.Sync(), w.Commit()))
	put(t, c, key(2, 1, 1))
	check(t, c.Close())
	c = openAt(t, dir, 0)
	for _, step := range []struct {
		key         Key
		fingerprint uint64
		want        bool
	}{{key(1, 2, 1), 9, false}, {key(1, 2, 2), 7, false}, {key(2, 2, 1), 0, false}, {key(1, 2, 1), 7, true}} {
		if c.Revalidate(step.key, func() uint64 { return step.fingerprint }); c.Has(step.key) != step.want {
			t.Errorf("wrong result for %+v", step)
		}
	}
}

func TestStalledDiskIsBypassedUntilItResponds(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		dir := t.TempDir()
		c := openAt(t, dir, 0)
		c.disk.log = slog.New(slog.DiscardHandler)
		put(t, c, key(1, 1, 1))
		put(t, c, key(2, 1, 1))
		w, err := c.Create(key(3, 1, 1))
		check(t, err)
		thaw, start := make(chan struct{}), time.Now()
		_, err = c.acquire(func() (*os.File, error) {
			<-thaw
			return os.CreateTemp(c.dir, "late")
		}, discard)
		_, createErr := c.Create(key(4, 1, 1))
		for _, err := range []error{err, createErr, w.Store([]byte{1}, 0)} {
			if !errors.Is(err, cfs.Timeout) {
				t.Errorf("got %v, want a timeout", err)
			}
		}
		check(t, w.Abort())
		c.Drop(2)
		if c.Get(key(1, 1, 1)) != nil || len(files(t, dir)) != 3 || time.Since(start) != callTimeout {
			t.Errorf("the stalled disk was used: %v after %v", files(t, dir), time.Since(start))
		}
		close(thaw)
		synctest.Wait()
		if !has(t, c, key(1, 1, 1)) || len(files(t, dir)) != 1 || c.Stats().Bytes != blockBytes {
			t.Errorf("after the stall: %v, %+v", files(t, dir), c.Stats())
		}
	})
}

func TestFullDiskEvicts(t *testing.T) {
	const size = 64 << 10
	dir := t.TempDir()
	if err := unix.Mount("tmpfs", dir, "tmpfs", 0, "size=220k"); err != nil {
		testkit.Missing(t, "needs root, to mount a small tmpfs: %v", err)
	}
	t.Cleanup(func() { check(t, unix.Unmount(dir, unix.MNT_DETACH)) })
	c := openAt(t, dir, 0)
	for i := range cfs.Ino(6) {
		put(t, c, key(i+1, 1, size))
	}
	if c.Stats().Files != 3 || !has(t, c, key(4, 1, size)) {
		t.Errorf("want the last three files, have %v", files(t, dir))
	}
	f := c.Get(key(6, 1, size))
	shadow, err := f.Shadow()
	check(t, err)
	check(t, errors.Join(shadow.Close(), f.Close()))
}

func TestFileLimitFollowsTheSize(t *testing.T) {
	if c := openAt(t, t.TempDir(), 1<<40); c.max != 1<<24 {
		t.Errorf("1 TiB holds %d files", c.max)
	}
}
