package mount

import (
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/claudefs/claudefs/cluster"
	"github.com/claudefs/claudefs/internal/verify/posixcheck"
	"github.com/claudefs/claudefs/test/internal/harness"
)

const (
	treeOpen = 10_000
	// mountCapBytes is what docs/reference/mount.md promises of a mount that keeps no data.
	mountCapBytes = 1 << 30
)

// withinCap holds the most memory that a mount's daemon has had so far against its cap.
func withinCap(t *testing.T, m *cluster.Mount, after string) {
	t.Helper()
	status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", m.Process.PID))
	must(t, err)
	_, line, _ := strings.Cut(string(status), "VmHWM:")
	var peakKiB int64
	_, err = fmt.Sscan(line, &peakKiB)
	must(t, err)
	t.Logf("%s: %d MiB at most", after, peakKiB>>10)
	if peakKiB<<10 > mountCapBytes {
		t.Errorf("that is more than %d MiB", mountCapBytes>>20)
	}
}

// TestMemoryOfAMount: the daemon stays under its cap while a large tree is made, and walked with many files open.
func TestMemoryOfAMount(t *testing.T) {
	if *harness.TreeFiles == 0 {
		t.Skip("takes -tree.files, as in make soak; the short form is TestAllocatedByAWalk of package client")
	}
	m := harness.Mount(t, harness.Start(t, nil), "a")
	path := func(i int) string {
		return filepath.Join(m.Point, fmt.Sprint("d", i/harness.TreeDirFiles), fmt.Sprint("file-", i))
	}
	for i := range *harness.TreeFiles {
		if i%harness.TreeDirFiles == 0 {
			must(t, os.Mkdir(filepath.Dir(path(i)), 0o755))
		}
		must(t, os.WriteFile(path(i), nil, 0o644))
	}
	withinCap(t, m, "made")
	harness.Remount(t, m)
	for i := range min(treeOpen, *harness.TreeFiles) {
		posixcheck.Open(t, path(i), os.O_RDONLY, 0)
	}
	withinCap(t, m, "opened")
	found := 0
	must(t, filepath.WalkDir(m.Point, func(_ string, e fs.DirEntry, err error) error {
		if err == nil && !e.IsDir() {
			found++
			_, err = e.Info()
		}
		return err
	}))
	if found != *harness.TreeFiles {
		t.Errorf("the walk finds %d files of %d", found, *harness.TreeFiles)
	}
	withinCap(t, m, "walked")
}
