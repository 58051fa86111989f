package compat

import (
	"bytes"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/claudefs/claudefs/cluster"
	"github.com/claudefs/claudefs/internal/testkit"
	"github.com/claudefs/claudefs/test/internal/release"
)

func TestRecordedClusters(t *testing.T) { testRecordedClusters(t, false) }

// TestIntermediateClusters covers the recordings between releases, except those of a new MaxLevel.
func TestIntermediateClusters(t *testing.T) {
	testkit.Long(t)
	testRecordedClusters(t, true)
}

func testRecordedClusters(t *testing.T, intermediate bool) {
	fixtures := recordings(t)
	ends := nextRelease().Recordings
	for _, r := range release.All() {
		ends = append(ends, r.Recordings...)
	}
	for _, name := range ends {
		if !slices.Contains(fixtures, "testdata/"+name) {
			t.Errorf("testdata/%s is missing: run record.sh", name)
		}
	}
	for i, fixture := range fixtures {
		if slices.Contains(ends, filepath.Base(fixture)) == intermediate {
			continue
		}
		t.Run(filepath.Base(fixture), func(t *testing.T) {
			t.Parallel()
			inSandbox(t, "", func(dir string) { testRecordedCluster(t, fixture, dir, i == 0) })
		})
	}
}

// testRecordedCluster runs today's binaries on a recorded cluster. If checkLists is set, it also
// uses the running cluster to check --json output and metrics.
func testRecordedCluster(t *testing.T, fixture, dir string, checkLists bool) {
	must(t, os.Mkdir(dir, 0o700))
	run(t, "tar", "-xzf", filepath.Join(fixture, "cluster.tar.gz"), "-C", dir)
	c := startCluster(t, dir)
	m := mount(t, c)
	checkManifest(t, m.Point, ReadList(t, filepath.Join(fixture, "manifest.txt")))

	a := enrolAdmin(t, c)
	a.run("fsck") // exits with an error unless the state and the shards are consistent

	// Overwrite part of a recorded file, delete another and create a new one.
	old, fresh := filepath.Join(m.Point, "tables/striped"), filepath.Join(m.Point, "new")
	data, err := os.ReadFile(old)
	must(t, err)
	copy(data[5000:], pattern(100, 70000))
	writeAt(t, old, 5000, data[5000:75000])
	writeAt(t, fresh, 0, data)
	must(t, os.Remove(filepath.Join(m.Point, "log/medium")))
	must(t, m.Remount(t.Context()))
	for _, path := range []string{old, fresh} {
		if got, err := os.ReadFile(path); err != nil || !bytes.Equal(got, data) {
			t.Errorf("%s differs from what was written (error: %v)", path, err)
		}
	}
	want := scan(t, m.Point)
	must(t, m.Unmount(t.Context()))

	// Without one device, reads must decode the recorded parity.
	must(t, c.Kill(3))
	must(t, c.LoseDevice(cluster.DevicePlace{Node: 3}))
	must(t, c.Restart(t.Context(), 3))
	m = mount(t, c, "--cache-dir", dir+"-cache")
	checkManifest(t, m.Point, want)
	if _, err := os.Stat(filepath.Join(fixture, "snapshot.txt")); err == nil {
		checkManifest(t, filepath.Join(m.Point, recordedSnapshot), ReadList(t, filepath.Join(fixture, "snapshot.txt")))
	}

	if checkLists {
		checkMetrics(t, c, m, a.identity)
		checkAdminOutput(t, a)
	}
}
