package posix

import (
	"bytes"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/cluster"
	"github.com/claudefs/claudefs/internal/testkit"
	"github.com/claudefs/claudefs/internal/verify/posixcheck"
	"github.com/claudefs/claudefs/test/internal/harness"
)

func TestSemantics(t *testing.T) {
	if harness.InIdleChild(t) {
		return
	}
	c := harness.Start(t, nil)
	a, b := harness.TwoMounts(t, c)
	checks := maps.Clone(posixcheck.Semantics)
	checks["file handles"] = fileHandles
	for name, f := range checks {
		t.Run(name, func(t *testing.T) {
			dir := strings.ReplaceAll(name, " ", "-")
			must(t, os.Mkdir(filepath.Join(a.Point, dir), 0o777))
			must(t, os.Chmod(filepath.Join(a.Point, dir), 0o777))
			f(t, filepath.Join(a.Point, dir), filepath.Join(b.Point, dir))
		})
	}
	t.Run("handles outlive mounts", func(t *testing.T) { handlesOutliveMounts(t, a) })
	t.Run("SIGKILL", func(t *testing.T) { killedReader(t, c, a) })
	t.Run("SIGKILL over dev", func(t *testing.T) { killedReader(t, c, b) })
}

// TestSyncedWrites kills the daemon after writes that were to be durable.
func TestSyncedWrites(t *testing.T) {
	if harness.InIdleChild(t) {
		return
	}
	c := harness.Start(t, nil)
	m, _ := harness.TwoMounts(t, c)
	path := filepath.Join(m.Point, "synced")
	for i, flag := range []int{unix.O_SYNC, unix.O_DSYNC, unix.O_SYNC | unix.O_APPEND} {
		f := posixcheck.Open(t, path, unix.O_WRONLY|unix.O_CREAT|flag, 0o644)
		want := posixcheck.Content(uint64(10+i), 70_000)
		_, err := f.Write(want)
		must(t, err)
		must(t, m.Kill())
		f.Close()
		m = harness.Mount(t, c, m.Name, m.Args...)
		got, err := os.ReadFile(path)
		if must(t, err); !bytes.HasSuffix(got, want) {
			t.Errorf("flags %#x: what was written is not there after the daemon's death", flag)
		}
	}
}

// killedReader kills a program that waits for servers which do not answer: it ends.
func killedReader(t *testing.T, c *cluster.Cluster, m *cluster.Mount) {
	path := filepath.Join(m.Point, "slow")
	must(t, posixcheck.WriteFile(path, posixcheck.Content(20, 8<<20)))
	harness.Remount(t, m)
	if _, err := os.Stat(path); err != nil {
		t.Fatal(err)
	}
	f := posixcheck.Open(t, path, unix.O_RDONLY, 0)
	for n := range c.Nodes() {
		must(t, c.Pause(n+1))
	}
	defer func() {
		for n := range c.Nodes() {
			must(t, c.Resume(n+1))
		}
		must(t, c.WaitUsable(t.Context()))
	}()
	cmd := exec.Command("cat")
	cmd.Stdin = f
	must(t, cmd.Start())
	ended := make(chan error, 1)
	go func() { ended <- cmd.Wait() }()
	select {
	case err := <-ended:
		t.Fatalf("the reader did not wait: %v", err)
	case <-time.After(500 * time.Millisecond):
	}
	must(t, cmd.Process.Kill())
	select {
	case <-ended:
	case <-time.After(testkit.Timeout):
		t.Errorf("a killed reader still waits after %v", testkit.Timeout)
	}
}
