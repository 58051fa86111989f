package compat

import (
	"bytes"
	"os"
	"path/filepath"
	"strconv"
	"testing"

	"github.com/claudefs/claudefs/cluster"
)

// exerciseRanges writes packed files, and a shared file under range leases, if the cfs command in
// the sandbox has cfs.LevelRanges.
func exerciseRanges(t *testing.T, c *cluster.Cluster, a *admin, m *cluster.Mount) {
	if !bytes.Contains(run(t, "cfs", "admin", "--help"), []byte("shared-writes")) {
		return
	}
	const count, size = 16, 20_000
	wantFewer := func(metric string, limit float64, step func(i int)) {
		before, err := m.Counters(t.Context())
		must(t, err)
		for i := range count {
			step(i)
		}
		a.run("shared-writes set", "buffered") // It makes the mounts commit.
		after, err := m.Counters(t.Context())
		if got := after[metric] - before[metric]; err != nil || got == 0 || got >= limit {
			t.Fatalf("%s grew by %v, want under %v (error: %v)", metric, got, limit, err)
		}
	}
	a.run("shared-writes set", "immediate")
	must(t, m.Remount(t.Context())) // After a sync, each close would commit its own file.
	dir := filepath.Join(m.Point, "tables/packed")
	must(t, os.Mkdir(dir, 0o755))
	wantFewer("claudefs_client_shards_put_total", 2*count, func(i int) {
		must(t, os.WriteFile(filepath.Join(dir, strconv.Itoa(i)), pattern(i, size+i), 0o644))
	})
	must(t, os.Remove(filepath.Join(dir, "3")))

	other, err := c.Mount(t.Context(), "other")
	must(t, err)
	var files [2]*os.File
	for i, point := range []string{other.Point, m.Point} {
		files[i], err = os.OpenFile(filepath.Join(point, "tables/interleaved"), os.O_CREATE|os.O_WRONLY, 0o644)
		must(t, err)
	}
	wantFewer("claudefs_client_commits_total", count, func(i int) {
		for rank, f := range files {
			_, err := f.WriteAt(pattern(2*i+rank, size), int64((2*i+rank)*size))
			must(t, err)
		}
	})
	for _, f := range files {
		must(t, f.Close())
	}
	must(t, other.Unmount(t.Context()))
}
