package test

import (
	"bytes"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// TestReadPassthrough: a file that was read once is read without the daemon, after a new mount too. Who has it open keeps
// its version when another mount changes it, and the next open has the new one.
func TestReadPassthrough(t *testing.T) {
	c := start(t, nil)
	other := mount(t, c, "other")
	for name, args := range transports {
		t.Run(name, func(t *testing.T) {
			m := mount(t, c, name, append(args, "--cache-dir", newDir(t))...)
			here, there := filepath.Join(m.Point, name), filepath.Join(other.Point, name)
			old, changed := content(1, 9<<20+5), content(2, 9<<20+5)
			must(t, writeFile(there, old))
			sameBytes(t, "from the cluster", here, old)
			eventually(t, "the file is cached", func() bool { return counters(t, m)["claudefs_filecache_filled_total"] == 1 })
			remount(t, m)
			sameBytes(t, "from the cache", here, old)
			passedAll(t, m)
			pinned := open(t, here, os.O_RDONLY, 0)
			must(t, writeFile(there, changed))
			sameBytes(t, "opened after a change", here, changed)
			if got, err := io.ReadAll(pinned); err != nil || !bytes.Equal(got, old) {
				t.Errorf("opened before the change: first difference at %d, %v", firstDifference(got, old), err)
			}
			must(t, pinned.Close())
			sameBytes(t, "after the last close", here, changed)
		})
	}
}

// TestPassthroughCloseToOpen: the local file outlives its last close by as long as it takes to compare it. What another mount
// adds meanwhile is seen here, and not written over.
func TestPassthroughCloseToOpen(t *testing.T) {
	c := start(t, nil)
	m := passingMount(t, c, "here")
	here, there := m.Point+"/f", mount(t, c, "there").Point+"/f"
	want := content(1, 128<<20)
	must(t, writeFile(here, want))
	for _, path := range []string{there, here} {
		must(t, withFile(path, os.O_WRONLY|os.O_APPEND, func(f *os.File) error { _, err := f.WriteString(path); return err }))
		want = append(want, path...)
		if st := stat(t, here); st.Size != int64(len(want)) {
			t.Errorf("after an append to %s the size is %d, want %d", path, st.Size, len(want))
		}
	}
	sameBytes(t, "after an append by each", there, want)

	// The size that was seen while it was open here goes with the local file.
	f := open(t, here, os.O_WRONLY|os.O_TRUNC, 0)
	must(t, writeFile(there, []byte("meanwhile")))
	stat(t, here)
	must(t, f.Close())
	eventually(t, "the kernel releases the file", func() bool { return counters(t, m)["claudefs_fuse_open_files"] == 0 })
	sameBytes(t, "changed while it was open", here, []byte("meanwhile"))
}

// TestWritePassthrough: what the kernel writes by itself another mount has after the close, or after a while without one, and the cluster after fsync, also if the
// daemon is killed then; the next mount says what was discarded.
func TestWritePassthrough(t *testing.T) {
	if beside(t) {
		return
	}
	c := start(t, nil)
	other := mount(t, c, "other")
	cache, log := newDir(t), filepath.Join(newDir(t), "log")
	point, daemon := mountDaemon(t, c.Addrs(), "-o", "write_passthrough,cache_dir="+cache)
	data := content(1, 20<<20+5)
	must(t, os.WriteFile(point+"/closed", data, 0o644))
	sameBytes(t, "after the close", other.Point+"/closed", data)
	f, err := os.Create(point + "/synced")
	must(t, err)
	const early = 1 << 20
	_, err = f.Write(data[:early])
	must(t, err)
	eventually(t, "a file that stays open is written back", func() bool { return stat(t, other.Point+"/synced").Size == early })
	_, err = f.Write(data[early:])
	must(t, err)
	must(t, f.Sync())
	_, err = f.WriteAt([]byte("not synced"), int64(len(data)))
	must(t, err)
	must(t, daemon.Kill())
	g := open(t, other.Point+"/synced", os.O_RDONLY, 0)
	got, err := io.ReadAll(g)
	if err != nil || !bytes.Equal(got, data) {
		t.Errorf("%d bytes of %d are there after fsync and a crash, %v", len(got), len(data), err)
	}
	f.Close()
	mountWith(t, c.Addrs(), "--write-passthrough", "--cache-dir", cache, "--log-file", log)
	text, err := os.ReadFile(log)
	if err != nil || strings.Count(string(text), "discarded") != 1 {
		t.Errorf("the next mount says %s, %v", text, err)
	}
}
