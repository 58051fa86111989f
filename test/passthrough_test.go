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
			if n, ok := counters(t, m)["claudefs_fuse_bytes_total"]; !ok || n != 0 {
				t.Errorf("%.0f bytes came through the daemon (counted: %v)", n, ok)
			}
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
