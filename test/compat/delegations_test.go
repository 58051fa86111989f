package compat

import (
	"os"
	"path/filepath"
	"strconv"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/cluster"
)

// exerciseDelegations changes a run of existing files, and takes turns at a lock with another
// mount. From cfs.LevelDelegations on, the mounts lease the files and keep the lock.
func exerciseDelegations(t *testing.T, c *cluster.Cluster, m *cluster.Mount) {
	const files = 20
	dir := filepath.Join(m.Point, "delegated")
	must(t, os.Mkdir(dir, 0o755))
	for i := range files {
		must(t, os.WriteFile(filepath.Join(dir, strconv.Itoa(i)), pattern(i, 100), 0o644))
	}
	must(t, m.Remount(t.Context()))
	for i := range files {
		path := filepath.Join(dir, strconv.Itoa(i))
		must(t, os.Chmod(path, 0o600))
		must(t, os.Link(path, path+".link"))
		must(t, os.WriteFile(path, pattern(i, 50), 0o644))
	}
	other, err := c.Mount(t.Context(), "rival", "-o", "noatime")
	must(t, err)
	for _, point := range []string{m.Point, other.Point, m.Point} {
		f, err := os.Open(filepath.Join(point, "delegated/0"))
		must(t, err)
		for _, how := range []int{unix.LOCK_SH, unix.LOCK_UN, unix.LOCK_EX, unix.LOCK_UN} {
			must(t, unix.Flock(int(f.Fd()), how))
		}
		must(t, f.Close())
	}
	must(t, other.Unmount(t.Context()))
	must(t, os.RemoveAll(dir))
}
