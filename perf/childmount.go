package perf

import (
	"bytes"
	"context"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/cfs"
)

// stopTimeout limits the wait for a mount daemon to exit.
const stopTimeout = 30 * time.Second

// childMount is a mount whose daemon is a child of this process. It can be mounted again after
// unmount, and then starts with empty caches.
type childMount struct {
	point  string
	daemon *exec.Cmd // nil while not mounted
	output bytes.Buffer
	ended  chan struct{} // closed when the daemon has exited
}

// mount starts the daemon with additional environment variables and flags, and waits for the
// mount to appear. The caller must call unmount even if mount fails.
func (m *childMount) mount(ctx context.Context, servers *voterSet, env []string, flags ...string) error {
	if err := os.MkdirAll(m.point, 0o755); err != nil {
		return cfs.E("create a mount point", cfs.KindOf(err), err)
	}
	args := []string{"mount", m.point, "--foreground", "--server", strings.Join(servers.addrs, ","), "--tls", "off", "--log-level", "warn"}
	cmd := exec.Command(servers.program, append(args, flags...)...)
	cmd.Env = append(os.Environ(), env...)
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	m.output.Reset()
	cmd.Stdout, cmd.Stderr = &m.output, &m.output
	if err := cmd.Start(); err != nil {
		return cfs.E("mount", cfs.KindOf(err), err)
	}
	ended := make(chan struct{})
	m.daemon, m.ended = cmd, ended
	go func() {
		_ = cmd.Wait() // unmount reports the exit status
		close(ended)
	}()
	exited := false
	err := poll(ctx, "mount "+m.point, stateTimeout, func() (bool, error) {
		select {
		case <-ended:
			exited = true
			return true, nil
		default:
			return m.mounted()
		}
	})
	if exited {
		return cfs.Errorf("mount "+m.point, cfs.IO, "the daemon exited")
	}
	return err
}

// mounted reports whether the mount point is on a different file system than its parent.
func (m *childMount) mounted() (bool, error) {
	var here, parent unix.Stat_t
	err := errors.Join(unix.Stat(m.point, &here), unix.Stat(filepath.Dir(m.point), &parent))
	return here.Dev != parent.Dev, err
}

// unmount stops the daemon, if there is one, and waits until it has committed all dirty data.
func (m *childMount) unmount() error {
	if m.daemon == nil {
		return nil
	}
	_ = m.daemon.Process.Signal(unix.SIGTERM) // it may have exited already
	select {
	case <-m.ended:
	case <-time.After(stopTimeout):
		return cfs.Errorf("unmount "+m.point, cfs.Timeout, "timed out after %s", stopTimeout)
	}
	state := m.daemon.ProcessState
	m.daemon = nil
	if !state.Success() {
		return cfs.Errorf("mount "+m.point, cfs.IO, "%s: %s", state, bytes.TrimSpace(m.output.Bytes()))
	}
	return nil
}
