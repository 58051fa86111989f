package compat

import (
	"flag"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/claudefs/claudefs/cluster"
	"github.com/claudefs/claudefs/cluster/demo"
	"github.com/claudefs/claudefs/internal/testkit"
)

// sandboxEnv passes the working directory to the process in the sandbox.
const sandboxEnv = "CLAUDEFS_COMPAT_DIR"

// inSandbox runs the test again in new network, mount and PID namespaces and calls body there with
// an empty directory. The addresses stored in a recorded cluster are free in the sandbox, and no
// process or mount outlives it. Its cfs command comes from binDir, or from this tree if that is "".
func inSandbox(t *testing.T, binDir string, body func(dir string)) {
	if dir := os.Getenv(sandboxEnv); dir != "" {
		must(t, syscall.Mount("proc", "/proc", "proc", 0, ""))
		run(t, "ip", "link", "set", "lo", "up")
		body(dir)
		return
	}
	testkit.NeedFUSE(t)
	// Devices need direct I/O and sockets need short paths, so t.TempDir does not do.
	dir, err := os.MkdirTemp(demo.DefaultParent(), "claudefs-compat-")
	must(t, err)
	defer os.RemoveAll(dir)
	if binDir == "" {
		binDir = filepath.Dir(testkit.Build(t, "cfs"))
	}
	args := []string{"-test.v", "-test.timeout=3m", "-test.run=^" + t.Name() + "$"}
	flag.Visit(func(f *flag.Flag) {
		if !strings.HasPrefix(f.Name, "test.") {
			args = append(args, "-"+f.Name+"="+f.Value.String())
		}
	})
	cmd := exec.CommandContext(t.Context(), os.Args[0], args...)
	path := binDir + ":" + os.Getenv("PATH") + ":/usr/sbin:/sbin"
	cmd.Env = append(os.Environ(), "PATH="+path, sandboxEnv+"="+filepath.Join(dir, "c"))
	cmd.SysProcAttr = &syscall.SysProcAttr{
		Cloneflags:   syscall.CLONE_NEWNET | syscall.CLONE_NEWPID,
		Unshareflags: syscall.CLONE_NEWNS,
		Pdeathsig:    syscall.SIGKILL,
	}
	out, err := cmd.CombinedOutput()
	t.Logf("%s", out)
	must(t, err)
}

// run runs a command and returns its standard output.
func run(t *testing.T, name string, args ...string) []byte {
	t.Helper()
	var stderr strings.Builder
	cmd := exec.CommandContext(t.Context(), name, args...)
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("%v: %v\n%s%s", cmd, err, out, &stderr)
	}
	return out
}

// startCluster starts the servers of the stopped cluster in dir.
func startCluster(t *testing.T, dir string) *cluster.Cluster {
	t.Helper()
	c, err := cluster.Load(dir, nil)
	must(t, err)
	if _, err := os.Stat(filepath.Join(dir, masterKeyFile)); err == nil {
		must(t, c.SetMasterKeyFile(filepath.Join(dir, masterKeyFile)))
	}
	t.Cleanup(func() {
		for n := 1; t.Failed() && n <= c.Nodes(); n++ {
			t.Logf("node %d:\n%s", n, cluster.Tail(c.LogPath(n), 8))
		}
	})
	must(t, c.StartAll(t.Context()))
	return c
}

// mount mounts the cluster. Reading through the mount does not change access times.
func mount(t *testing.T, c *cluster.Cluster, args ...string) *cluster.Mount {
	t.Helper()
	m, err := c.Mount(t.Context(), "mnt", append(args, "-o", "noatime")...)
	must(t, err)
	return m
}
