package harness

import (
	"log/slog"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/claudefs/claudefs/cluster"
	"github.com/claudefs/claudefs/cluster/demo"
	"github.com/claudefs/claudefs/cluster/proxy"
	"github.com/claudefs/claudefs/internal/testkit"
	"github.com/claudefs/claudefs/internal/verify/posixcheck"
)

// SmallDeviceBytes is a device size at which reclaim tolerates 2 MiB of unexplained shards.
const SmallDeviceBytes = 68 << 20

// TempDir returns a temporary directory that supports direct I/O and has a short path.
func TempDir(t *testing.T) string {
	t.Helper()
	dir, err := os.MkdirTemp(demo.DefaultParent(), dirPrefix)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { os.RemoveAll(dir) })
	return dir
}

// Start starts a cluster of three nodes with two devices each, and destroys it when the test ends.
// If change is not nil, it edits the spec first.
func Start(t *testing.T, change func(*cluster.Spec)) *cluster.Cluster {
	t.Helper()
	testkit.NeedFUSE(t)
	spec := cluster.Spec{
		Dir: filepath.Join(TempDir(t), "c"), Binary: Binary(t), Nodes: 3, Devices: 2, DeviceSizeBytes: 2 << 30,
		StartTimeout: testkit.Timeout, Logger: slog.New(slog.NewTextHandler(LogWriter{t}, nil)),
	}
	if change != nil {
		change(&spec)
	}
	c, err := cluster.Start(t.Context(), spec)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if t.Failed() {
			for n := range c.Nodes() {
				t.Logf("node %d (running: %v):\n%s", n+1, c.Alive(n+1), cluster.Tail(c.LogPath(n+1), 15))
			}
		}
		if err := c.Destroy(); err != nil {
			t.Error(err)
		}
	})
	return c
}

// RequestBlocker returns a switch for a cluster with proxies. Matching requests that are sent while
// the switch is on never reach a server. Call it before mounting: it drops all connections.
func RequestBlocker(c *cluster.Cluster, match func(proxy.Request) bool) *atomic.Bool {
	on := new(atomic.Bool)
	for n := 1; n <= c.Nodes(); n++ {
		c.Proxy(n).SetFates(func(r proxy.Request) proxy.Fate {
			if match(r) && on.Load() {
				return proxy.Fate{Delay: time.Hour}
			}
			return proxy.Fate{}
		})
	}
	return on
}

// LogWriter writes to a test's log.
type LogWriter struct{ T *testing.T }

// Write implements io.Writer.
func (w LogWriter) Write(p []byte) (int, error) {
	w.T.Log(strings.TrimRight(string(p), "\n"))
	return len(p), nil
}

// NewKeyFile writes a master key that depends on seed, and returns its path.
func NewKeyFile(t *testing.T, seed uint64) string {
	path := filepath.Join(t.TempDir(), "key")
	must(t, os.WriteFile(path, posixcheck.Content(seed, 32), 0o600))
	return path
}

// DemoUp runs "cfs demo up", and returns the variables that its env file sets.
func DemoUp(t *testing.T, flags ...string) map[string]string {
	t.Helper()
	dir := filepath.Join(TempDir(t), "c")
	Output(t, Binary(t), append([]string{"demo", "up", "--dir", dir, "--device-size", "2GiB"}, flags...)...)
	t.Cleanup(func() {
		if out, err := exec.Command(Binary(t), "demo", "down", "--dir", dir).CombinedOutput(); err != nil {
			t.Errorf("demo down: %v\n%s", err, out)
		}
		if _, err := os.Lstat(dir); err == nil {
			t.Errorf("demo down left %s behind", dir)
		}
	})
	env := map[string]string{}
	for line := range strings.Lines(Output(t, "env", "-i", "/bin/sh", "-c", `. "$0" && /usr/bin/env`, filepath.Join(dir, "env"))) {
		name, value, _ := strings.Cut(strings.TrimSpace(line), "=")
		env[name] = value
	}
	return env
}

// EndSilentSessions is an option of Start. It ends a silent client's session after the timeout,
// even if no other client needs it.
func EndSilentSessions(s *cluster.Spec) { s.ServerArgs = append(s.ServerArgs, "--session-limit=10s") }
