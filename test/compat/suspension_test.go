package compat

import (
	"bytes"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/claudefs/claudefs/cluster"
)

// exerciseSuspension suspends and resumes a session that has a file open for writing, if the cfs
// command in the sandbox has cfs.LevelSuspension.
func exerciseSuspension(t *testing.T, m *cluster.Mount) {
	if !bytes.Contains(run(t, "cfs", "server", "--help"), []byte("--session-limit")) {
		return
	}
	path := filepath.Join(m.Point, "suspended")
	must(t, os.WriteFile(path, nil, 0o644))
	must(t, m.Remount(t.Context())) // The leader does not list files under an exclusive lease.
	must(t, os.WriteFile(path, []byte("data"), 0o644))
	dir := filepath.Join(m.Point, "absent")
	must(t, os.Mkdir(dir, 0o755))
	for _, name := range []string{"a", "b"} { // From cfs.LevelReplay on, what is buffered is replayed.
		must(t, os.WriteFile(filepath.Join(dir, name), []byte(name), 0o644))
	}
	m.Pause()
	time.Sleep(12 * time.Second)
	m.Resume()
	time.Sleep(time.Second)
	must(t, os.Remove(path))
	must(t, os.RemoveAll(dir))
}
