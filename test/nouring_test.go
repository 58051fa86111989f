package test

import (
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"

	"github.com/claudefs/claudefs/cluster"
	"github.com/claudefs/claudefs/internal/seccomptest"
)

// noURingEnv marks the process that runs under the seccomp filter.
const noURingEnv = "CLAUDEFS_TEST_NO_URING"

// TestWithoutIOURing runs servers and a mount under a seccomp filter that refuses io_uring. It runs
// itself again in a process that inherits the filter.
func TestWithoutIOURing(t *testing.T) {
	need(t)
	if os.Getenv(noURingEnv) == "" {
		inParallel(t, idleShare)
		cmd := exec.CommandContext(t.Context(), os.Args[0], "-test.v", "-test.run=^"+t.Name()+"$", "-test.timeout="+mountLife.String())
		cmd.Env = append(os.Environ(), binaryEnv+"="+binary, noURingEnv+"=1")
		cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
		must(t, seccomptest.WithoutIOURing(syscall.EPERM, func() {
			if out, err := cmd.CombinedOutput(); err != nil || !strings.Contains(string(out), "--- PASS") {
				t.Errorf("%v\n%s", err, out)
			}
		}))
		return
	}
	c := start(t, func(s *cluster.Spec) { s.DeviceSizeBytes = smallDeviceBytes })
	m, r := mount(t, c, "mnt"), newRecord()
	r.fill(t, m.Point, "files", 3, 5<<20)
	must(t, m.Unmount(t.Context()))
	must(t, c.KillAll())
	must(t, c.StartAll(t.Context()))
	r.readAll(t, mount(t, c, "again").Point, "after a crash")
	for node := 1; node <= c.Nodes(); node++ {
		log, err := os.ReadFile(c.LogPath(node))
		must(t, err)
		if !strings.Contains(string(log), "falling back to pread and pwrite") || !strings.Contains(string(log), "seccomp") {
			t.Errorf("node %d does not log the fallback and its reason:\n%s", node, log)
		}
	}
}
