package fuse

import (
	"os"
	"os/exec"
	"path/filepath"
	"testing"
)

// A killed daemon's only remaining thread can be its main one. Here a shell stands for that daemon.
func TestKeeperAbortsForAStuckMainThread(t *testing.T) {
	dir := t.TempDir()
	if err := os.Symlink("/bin/true", filepath.Join(dir, "sleep")); err != nil {
		t.Fatal(err)
	}
	for parent, want := range map[string]string{
		`/bin/sh -c "$0" 3>&1; :`: "\n",
		// This daemon has ended before the keeper looks at it.
		`/bin/sh -c '/bin/sh -c "while [ -d /proc/$$ ]; do :; done; PPID=$$; $0" 3>&1 &' "$0"`: "",
	} {
		cmd := exec.Command("/bin/sh", "-c", parent, keeperScript)
		cmd.Env = []string{"DIR=" + dir, "PATH=" + dir}
		if got, err := cmd.Output(); err != nil || string(got) != want {
			t.Errorf("%s: the keeper wrote %q, want %q: %v", parent, got, want, err)
		}
	}
}
