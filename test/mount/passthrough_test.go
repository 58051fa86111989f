package mount

import (
	"bytes"
	"errors"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/internal/testkit"
	"github.com/claudefs/claudefs/internal/verify/posixcheck"
	"github.com/claudefs/claudefs/test/internal/harness"
)

// TestReadPassthrough: a file that was read once is read without the daemon, after a new mount too. Who has it open keeps
// its version when another mount changes it, and the next open has the new one.
func TestReadPassthrough(t *testing.T) {
	c := harness.Start(t, nil)
	other := harness.Mount(t, c, "other")
	for name, args := range harness.Transports {
		t.Run(name, func(t *testing.T) {
			m := harness.CachingMount(t, c, name, args...)
			here, there := filepath.Join(m.Point, name), filepath.Join(other.Point, name)
			old, changed := posixcheck.Content(1, 9<<20+5), posixcheck.Content(2, 9<<20+5)
			must(t, posixcheck.WriteFile(there, old))
			posixcheck.SameBytes(t, "from the cluster", here, old)
			testkit.Eventually(t, "the file is cached", func() bool { return harness.Counters(t, m)["claudefs_filecache_filled_total"] == 1 })
			harness.Remount(t, m)
			posixcheck.SameBytes(t, "from the cache", here, old)
			harness.WantOnlyPassthrough(t, m)
			pinned := posixcheck.Open(t, here, os.O_RDONLY, 0)
			must(t, posixcheck.WriteFile(there, changed))
			posixcheck.SameBytes(t, "opened after a change", here, changed)
			if got, err := io.ReadAll(pinned); err != nil || !bytes.Equal(got, old) {
				t.Errorf("opened before the change: first difference at %d, %v", posixcheck.FirstDifference(got, old), err)
			}
			must(t, pinned.Close())
			posixcheck.SameBytes(t, "after the last close", here, changed)
		})
	}
}

// TestPassthroughCloseToOpen: the local file outlives its last close by as long as it takes to compare it. What another mount
// adds meanwhile is seen here, and not written over.
func TestPassthroughCloseToOpen(t *testing.T) {
	c := harness.Start(t, nil)
	m := harness.PassthroughMount(t, c, "here")
	here, there := m.Point+"/f", harness.Mount(t, c, "there").Point+"/f"
	want := posixcheck.Content(1, 128<<20)
	must(t, posixcheck.WriteFile(here, want))
	for _, path := range []string{there, here} {
		must(t, harness.WithFile(path, os.O_WRONLY|os.O_APPEND, func(f *os.File) error { _, err := f.WriteString(path); return err }))
		want = append(want, path...)
		if st := posixcheck.Stat(t, here); st.Size != int64(len(want)) {
			t.Errorf("after an append to %s the size is %d, want %d", path, st.Size, len(want))
		}
	}
	posixcheck.SameBytes(t, "after an append by each", there, want)

	// The size that was seen while it was open here goes with the local file.
	f := posixcheck.Open(t, here, os.O_WRONLY|os.O_TRUNC, 0)
	must(t, posixcheck.WriteFile(there, []byte("meanwhile")))
	posixcheck.Stat(t, here)
	must(t, f.Close())
	testkit.Eventually(t, "the kernel releases the file", func() bool { return harness.Counters(t, m)["claudefs_fuse_open_files"] == 0 })
	posixcheck.SameBytes(t, "changed while it was open", here, []byte("meanwhile"))
}

// TestWritePassthrough: what the kernel writes by itself another mount has after the close, or after a while without one, and the cluster after fsync, also if the
// daemon is killed then; the next mount says what was discarded.
func TestWritePassthrough(t *testing.T) {
	testkit.Long(t)
	if harness.InIdleChild(t) {
		return
	}
	c := harness.Start(t, nil)
	other := harness.CachingMount(t, c, "other") // for its look at the machine
	cache, log := harness.CacheDir(c, "here"), filepath.Join(harness.TempDir(t), "log")
	point, daemon := harness.MountDaemon(t, c.Addrs(), "-o", "write_passthrough,cache_dir="+cache)
	data := posixcheck.Content(1, 20<<20+5)
	must(t, os.WriteFile(point+"/closed", data, 0o644))
	posixcheck.SameBytes(t, "after the close", other.Point+"/closed", data)
	f, err := os.Create(point + "/synced")
	must(t, err)
	const early = 1 << 20
	_, err = f.Write(data[:early])
	must(t, err)
	testkit.Eventually(t, "a file that stays open is written back", func() bool { return posixcheck.Stat(t, other.Point+"/synced").Size == early })
	_, err = f.Write(data[early:])
	must(t, err)
	must(t, f.Sync())
	_, err = f.WriteAt([]byte("not synced"), int64(len(data)))
	must(t, err)
	must(t, daemon.Kill())
	// Otherwise the close would wait for a new daemon. The open file keeps the mount in place.
	posixcheck.WantErrno(t, "a forced unmount", unix.Unmount(point, unix.MNT_FORCE), unix.EBUSY)
	g := posixcheck.Open(t, other.Point+"/synced", os.O_RDONLY, 0)
	got, err := io.ReadAll(g)
	if err != nil || !bytes.Equal(got, data) {
		t.Errorf("%d bytes of %d are there after fsync and a crash, %v", len(got), len(data), err)
	}
	f.Close()
	harness.MountServers(t, c.Addrs(), "--write-passthrough", "--cache-dir", cache, "--log-file", log)
	text, err := os.ReadFile(log)
	if err != nil || strings.Count(string(text), "discarding data") != 1 {
		t.Errorf("the next mount says %s, %v", text, err)
	}
}

// TestPassthroughRules: a cache that is too small, a file that another mount is writing, a mapping that outlives its descriptor,
// and set-user-ID that is given to an open file.
func TestPassthroughRules(t *testing.T) {
	c := harness.Start(t, nil)
	other, small, passing := harness.Mount(t, c, "other"), harness.CachingMount(t, c, "small", "--cache-size=3MiB"), harness.PassthroughMount(t, c, "passing")
	data := posixcheck.Content(1, 4<<20)
	count := func(name string) float64 { return harness.Counters(t, small)["claudefs_"+name] }
	read := func(name string, size int) (byDaemon bool) {
		f := posixcheck.Open(t, small.Point+name, os.O_RDONLY|unix.O_DIRECT, 0)
		defer f.Close()
		got, err := unix.Mmap(-1, 0, size, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_PRIVATE|unix.MAP_ANON)
		must(t, err)
		defer unix.Munmap(got)
		before := count("fuse_bytes_total")
		if _, err := io.ReadFull(f, got); err != nil || !bytes.Equal(got, data[:size]) {
			t.Errorf("%s: first difference at %d, %v", name, posixcheck.FirstDifference(got, data), err)
		}
		return count("fuse_bytes_total") > before
	}

	t.Run("size of the cache", func(t *testing.T) {
		must(t, posixcheck.WriteFile(other.Point+"/large", data))
		read("/large", len(data))
		for _, name := range []string{"/first", "/second"} {
			must(t, posixcheck.WriteFile(other.Point+name, data[:2<<20]))
			testkit.Eventually(t, name+" passes through", func() bool { return !read(name, 2<<20) })
		}
		if files, evicted := count("filecache_files"), count("filecache_evicted_total"); files != 1 || evicted != 1 {
			t.Errorf("%.0f files are cached and %.0f evicted, want one each", files, evicted)
		}
		if !read("/large", len(data)) {
			t.Error("a file larger than the cache passes through")
		}
	})
	t.Run("a writer elsewhere", func(t *testing.T) {
		must(t, posixcheck.WriteFile(other.Point+"/shared", data[:1<<20]))
		testkit.Eventually(t, "it passes through", func() bool { return !read("/shared", 1<<20) })
		testkit.Eventually(t, "it is closed", func() bool { return count("fuse_open_files") == 0 })
		w := posixcheck.Open(t, other.Point+"/shared", os.O_WRONLY, 0)
		r := posixcheck.Open(t, small.Point+"/shared", os.O_RDONLY, 0)
		_, err := w.WriteString("at once")
		must(t, err)
		got := make([]byte, len("at once"))
		if _, err := r.Read(got); err != nil || string(got) != "at once" {
			t.Errorf("read %q, %v", got, err)
		}
	})
	t.Run("mmap then close", func(t *testing.T) {
		store(t, passing.Point+"/mapped", data)
		testkit.Eventually(t, "the other mount has the stores", func() bool {
			got, _ := os.ReadFile(other.Point + "/mapped")
			return bytes.Equal(got, data)
		})
	})
	t.Run("chmod +s while open", func(t *testing.T) {
		f := posixcheck.Open(t, passing.Point+"/suid", os.O_WRONLY|os.O_CREATE, 0o755)
		must(t, unix.Fchmod(int(f.Fd()), 0o4755))
		_, err := f.Write(data)
		must(t, errors.Join(err, f.Close()))
		if st := posixcheck.Stat(t, other.Point+"/suid"); st.Mode&0o7777 != 0o755 || st.Size != int64(len(data)) {
			t.Errorf("mode %o, %d bytes", st.Mode, st.Size)
		}
	})
}
