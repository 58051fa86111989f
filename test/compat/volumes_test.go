package compat

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/cluster"
)

const (
	// masterKeyFile is the key that cluster.Spec.Encrypt creates for the recorded cluster.
	masterKeyFile = "generated-compat.key"
	// recordedSnapshot is the snapshot that snapshot.txt describes.
	recordedSnapshot = "tables/.snapshots/recorded"
)

// hasVolumes reports whether the cfs command in the sandbox has cfs.LevelVolumes.
func hasVolumes(t *testing.T) bool {
	return bytes.Contains(run(t, "cfs", "admin", "--help"), []byte("volume"))
}

// writeSmallTree is like writeTree, with only the files that the tests name and some tiny ones.
func writeSmallTree(t *testing.T, dir string, seed int) {
	must(t, os.Mkdir(dir, 0o755))
	for i := range 20 {
		writeAt(t, filepath.Join(dir, fmt.Sprint(i)), 0, pattern(seed+i, 10))
	}
	for name, size := range map[string]int{"striped": 75_000, "medium": 20_000, "overwritten": 100, "inline-max": cfs.MaxInline} {
		writeAt(t, filepath.Join(dir, name), 0, pattern(seed+size, size))
	}
}

// exerciseVolumes runs the operations of cfs.LevelVolumes. It leaves a nested volume and a
// schedule.
func exerciseVolumes(t *testing.T, a *admin, m *cluster.Mount) {
	file := filepath.Join(m.Point, "volume/nested/file")
	a.run("volume create", "cfs:/volume", "--quota-bytes", "1GiB")
	a.run("volume create", "cfs:/volume/nested", "--quota-inodes", "1000")
	writeAt(t, file, 0, pattern(4000, 40_000))
	a.run("snapshot create", "cfs:/volume", "older")
	writeAt(t, file, 10_000, pattern(4001, 20_000))
	a.run("snapshot create", "cfs:/volume", "newer")
	must(t, os.Truncate(file, 25_000))

	backup := a.run("backup", "--out", filepath.Join(t.TempDir(), "backup"))
	if *recordEncrypted {
		a.run("key rotate", "--wait") // relocates the stripes that the snapshots share
	}
	a.run("backup remove", fmt.Sprint(backup["id"]))
	a.run("snapshot delete", "cfs:/volume", "newer")

	must(t, os.Mkdir(filepath.Join(m.Point, "volume/removed"), 0o755))
	a.run("volume create", "cfs:/volume/removed")
	a.run("volume remove", "cfs:/volume/removed")
	a.run("snapshot schedule set", "cfs:/volume/nested", "yearly", "--every", "365d", "--keep", "1")
}
