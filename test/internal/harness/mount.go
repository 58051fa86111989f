package harness

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/cluster"
	"github.com/claudefs/claudefs/internal/testkit"
	"github.com/claudefs/claudefs/internal/verify/posixcheck"
)

const (
	// OverDev names the default transport, for releases up to 0.6.0, which prefer io_uring.
	OverDev = "--transport=dev"
	// OverURing makes a mount use FUSE over io_uring. If the machine lacks that, the test is skipped.
	OverURing = "--transport=uring"
)

// Transports holds the mount arguments for each FUSE transport.
var Transports = map[string][]string{"dev": nil, "uring": {OverURing}}

// PreferURing returns OverURing if the machine supports it, and OverDev otherwise. It is for the
// second mount of a test that must run on every kernel.
func PreferURing() string {
	if testkit.HasFUSEOverURing() {
		return OverURing
	}
	return OverDev
}

// NeedTransport skips the test if the machine lacks the transport that a mount's arguments name.
func NeedTransport(t *testing.T, args []string) {
	t.Helper()
	if slices.Contains(args, OverURing) && !testkit.HasFUSEOverURing() {
		t.Skip("needs FUSE over io_uring")
	}
}

// Mount mounts the cluster. It fails the test and kills the mount after MountTimeout.
func Mount(t *testing.T, c *cluster.Cluster, name string, args ...string) *cluster.Mount {
	t.Helper()
	NeedTransport(t, args)
	m, err := c.Mount(t.Context(), name, args...)
	if err != nil {
		t.Fatal(err)
	}
	most := testkit.TimeLimit(MountTimeout) + 2**ChaosFlag
	life := time.AfterFunc(most, func() {
		t.Errorf("the test has used its mount for %v: taking it away", most)
		m.Kill()
	})
	t.Cleanup(func() {
		life.Stop()
		if t.Failed() {
			t.Logf("mount %s:\n%s", name, cluster.Tail(m.LogPath(), 15))
		}
	})
	return m
}

// TwoMounts returns a mount over io_uring, if the machine supports it, and a default mount.
func TwoMounts(t *testing.T, c *cluster.Cluster) (a, b *cluster.Mount) {
	t.Helper()
	return Mount(t, c, "a", PreferURing()), Mount(t, c, "b")
}

// CacheDir returns a cache directory that is removed after the cluster's mounts have ended.
func CacheDir(c *cluster.Cluster, name string) string { return c.Dir() + "-cache-" + name }

// CachingMount mounts with read passthrough, or skips the test if the machine lacks it.
func CachingMount(t *testing.T, c *cluster.Cluster, name string, args ...string) *cluster.Mount {
	t.Helper()
	m := Mount(t, c, name, append(args, "--cache-dir", CacheDir(c, name))...)
	if why := passthroughUnsupported.FindString(cluster.Tail(m.LogPath(), 100)); why != "" {
		t.Skip("no passthrough: ", why)
	}
	return m
}

// passthroughUnsupported matches the log messages that justify a skip.
var passthroughUnsupported = regexp.MustCompile(`passthrough requires Linux 6\.9|the cache directory is on a stacked file system`)

// PassthroughMount mounts with read and write passthrough, and checks that it is in effect.
func PassthroughMount(t *testing.T, c *cluster.Cluster, name string, args ...string) *cluster.Mount {
	t.Helper()
	m := CachingMount(t, c, name, append(args, "--write-passthrough")...)
	must(t, posixcheck.WriteFile(filepath.Join(m.Point, "probe-"+name), []byte("passed")))
	WantOnlyPassthrough(t, m)
	return m
}

// WantOnlyPassthrough fails the test if the mount's daemon has served a read or a write.
func WantOnlyPassthrough(t *testing.T, m *cluster.Mount) {
	t.Helper()
	if n, ok := Counters(t, m)["claudefs_fuse_bytes_total"]; !ok || n != 0 {
		t.Fatalf("%.0f bytes came through the daemon (counted: %v)", n, ok)
	}
}

// Remount unmounts and mounts again, which empties the caches.
func Remount(t *testing.T, m *cluster.Mount) {
	t.Helper()
	if err := m.Remount(t.Context()); err != nil {
		t.Fatal(err)
	}
}

// Counters returns a mount's metrics by name.
func Counters(t *testing.T, m *cluster.Mount) map[string]float64 {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), testkit.Timeout)
	defer cancel()
	v, err := m.Counters(ctx)
	if err != nil {
		t.Fatal(err)
	}
	return v
}

// MountServers mounts the given servers without package cluster, and returns the mount point.
func MountServers(t *testing.T, servers []string, args ...string) (point string) {
	t.Helper()
	point, _ = MountDaemon(t, servers, args...)
	return point
}

// MountDaemon is like MountServers, and also returns the daemon's process.
func MountDaemon(t *testing.T, servers []string, args ...string) (point string, daemon *os.Process) {
	t.Helper()
	point, daemon = StartDaemon(t, servers, args...)
	testkit.Eventually(t, "the mount is there", func() bool {
		var st unix.Statfs_t
		return unix.Statfs(point, &st) == nil && st.Type == unix.FUSE_SUPER_MAGIC
	})
	return point, daemon
}

// StartDaemon is like MountDaemon, but does not wait for the mount.
func StartDaemon(t *testing.T, servers []string, args ...string) (point string, daemon *os.Process) {
	t.Helper()
	NeedTransport(t, args)
	point = filepath.Join(TempDir(t), "mnt")
	if err := os.Mkdir(point, 0o755); err != nil {
		t.Fatal(err)
	}
	var log bytes.Buffer
	cmd := exec.Command(Binary(t), append([]string{"mount", point, "--foreground", "--tls=off", "--server=" + strings.Join(servers, ",")}, args...)...)
	cmd.Stderr = &log
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		_ = cmd.Process.Kill()
		_ = cmd.Wait()
		_ = unix.Unmount(point, unix.MNT_FORCE|unix.MNT_DETACH)
		if t.Failed() {
			t.Logf("mount %s:\n%s", point, log.String())
		}
	})
	return point, cmd.Process
}

// KernelStacks returns the kernel stacks of a process's threads.
func KernelStacks(pid int) string {
	var b strings.Builder
	tasks, _ := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/stack", pid))
	for _, path := range tasks {
		stack, err := os.ReadFile(path)
		fmt.Fprintf(&b, "%s %v\n%s", path, err, stack)
	}
	return b.String()
}
