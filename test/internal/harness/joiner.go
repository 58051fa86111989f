package harness

import (
	"bytes"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/claudefs/claudefs/cluster"
	"github.com/claudefs/claudefs/internal/ports/porttest"
)

// Joiner is a server process that joins an existing cluster.
type Joiner struct {
	t    *testing.T
	Dir  string
	Addr string
	cmd  *exec.Cmd
	out  bytes.Buffer
}

// NewJoiner creates the directory and the devices dev-a and dev-b of a server.
func NewJoiner(t *testing.T, c *cluster.Cluster) *Joiner {
	t.Helper()
	j := &Joiner{t: t, Dir: filepath.Join(c.Dir(), "joiner"), Addr: porttest.Addr(t)}
	if err := os.Mkdir(j.Dir, 0o700); err != nil {
		t.Fatal(err)
	}
	for _, name := range []string{"dev-a", "dev-b"} {
		if err := os.WriteFile(filepath.Join(j.Dir, name), nil, 0o600); err != nil {
			t.Fatal(err)
		}
		if err := os.Truncate(filepath.Join(j.Dir, name), 512<<20); err != nil {
			t.Fatal(err)
		}
	}
	t.Cleanup(func() {
		if j.cmd != nil {
			_ = j.cmd.Process.Kill()
			_ = j.cmd.Wait()
		}
		os.RemoveAll(j.Dir)
	})
	return j
}

// Start starts cfs with the given arguments.
func (j *Joiner) Start(args ...string) {
	j.t.Helper()
	j.out.Reset()
	j.cmd = exec.Command(Binary(j.t), args...)
	j.cmd.Stdout, j.cmd.Stderr = &j.out, &j.out
	j.cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	if err := j.cmd.Start(); err != nil {
		j.t.Fatal(err)
	}
}

// Stop terminates the server and checks its exit status.
func (j *Joiner) Stop() {
	j.t.Helper()
	if j.cmd == nil {
		return
	}
	_ = j.cmd.Process.Signal(syscall.SIGTERM)
	if err := j.cmd.Wait(); err != nil {
		j.t.Errorf("the server that joined: %v\n%s", err, j.out.String())
	}
	j.cmd = nil
}
