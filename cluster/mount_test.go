package cluster

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

func TestMountWaitsForDaemonReport(t *testing.T) {
	for name, report := range map[string]string{"failure": "echo 1 no lock >&3", "crash": ":"} {
		t.Run(name, func(t *testing.T) {
			c := emptyCluster(t, t.TempDir())
			if err := exec.Command("unshare", "--mount", "true").Run(); err != nil {
				t.Skipf("cannot mount: %v", err)
			}
			// The mount point is mounted and readable by the time that the daemon fails.
			script := "#!/bin/sh\nmount -t tmpfs tmpfs \"$2\"\n" + report + "\necho no lock\nexit 1\n"
			if err := os.WriteFile(c.st.Binary, []byte(script), 0o700); err != nil {
				t.Fatal(err)
			}
			m, err := c.Mount(t.Context(), "mnt")
			if err == nil || !strings.Contains(err.Error(), "no lock") {
				t.Fatalf("got %v, want the daemon's error", err)
			}
			if m.mounted() {
				t.Error("the mount remains")
			}
		})
	}
}

// emptyCluster returns a cluster in dir that has a state file, but no processes and no binary.
func emptyCluster(t *testing.T, dir string) *Cluster {
	t.Helper()
	st := &state{Version: stateVersion, Binary: filepath.Join(t.TempDir(), "cfs")}
	if err := st.save(dir); err != nil {
		t.Fatal(err)
	}
	c, err := Load(dir, nil)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := c.Destroy(); err != nil {
			t.Error(err)
		}
	})
	return c
}
