package cluster

import (
	"bufio"
	"context"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/fusermount"
	"github.com/claudefs/claudefs/internal/mountinfo"
	"github.com/claudefs/claudefs/internal/scrape"
)

const (
	// mountTimeout bounds how long a mount may take to answer.
	mountTimeout = 30 * time.Second
	// unmountTimeout bounds the orderly unmount, which writes back what the client holds.
	unmountTimeout = 60 * time.Second
	// busyFor is how long a mount may be in use that nobody should be using any more.
	busyFor = 2 * time.Second
)

// Mount is a mount of the cluster on this machine, served by a daemon of its own.
type Mount struct {
	Name    string   `json:"name"`
	Point   string   `json:"point"`          // the mount point
	Metrics string   `json:"metrics"`        // HOST:PORT of the daemon's /metrics
	Args    []string `json:"args,omitempty"` // of `cfs mount`, after Spec.MountArgs
	Process *process `json:"process,omitempty"`

	c *Cluster
}

// Mount mounts the cluster at a directory called name inside the cluster's, with further arguments of
// `cfs mount`, which Remount keeps.
func (c *Cluster) Mount(ctx context.Context, name string, args ...string) (*Mount, error) {
	op := "mount " + name
	if name == "" || name != filepath.Base(name) || strings.HasPrefix(name, "node-") {
		return nil, cfs.Errorf(op, cfs.Invalid, "invalid name: must be a single path element that does not start with \"node-\"")
	}
	m := c.MountOf(name)
	if m == nil {
		m = &Mount{Name: name, Point: filepath.Join(c.spec.Dir, name), c: c}
		if err := os.Mkdir(m.Point, 0o755); err != nil {
			return nil, cfs.E(op, cfs.KindOf(err), err)
		}
		c.st.Mounts = append(c.st.Mounts, m)
	}
	if m.Process.alive() {
		return nil, cfs.Errorf(op, cfs.Busy, "already mounted")
	}
	m.Args = args
	return m, m.start(ctx)
}

// MountOf is the mount that was made under a name; nil for none.
func (c *Cluster) MountOf(name string) *Mount {
	for _, m := range c.st.Mounts {
		if m.Name == name {
			return m
		}
	}
	return nil
}

func (c *Cluster) mountLog(name string) string { return filepath.Join(c.spec.Dir, name+".log") }

// LogPath is what the daemon has printed.
func (m *Mount) LogPath() string { return m.c.mountLog(m.Name) }

// start starts the daemon and returns when the mount answers.
func (m *Mount) start(ctx context.Context) error {
	op := "mount " + m.Point
	if err := m.c.reserve(&m.Metrics); err != nil {
		return err
	}
	argv := []string{
		m.c.st.Binary, "mount", m.Point, "--server", strings.Join(m.c.Addrs(), ","),
		"--metrics", m.Metrics, "--foreground", "--ready-fd=3",
	}
	identity, err := m.identityArgs(ctx)
	if err != nil {
		return cfs.E(op, cfs.KindOf(err), err)
	}
	argv = append(argv, identity...)
	env := []string{"CFS_LOG_DIR=" + filepath.Dir(m.LogPath())} // Recovery files go there too.
	report, daemonEnd, err := os.Pipe()
	if err != nil {
		return cfs.E(op, cfs.KindOf(err), err)
	}
	defer report.Close()
	m.Process, err = m.c.spawn.start(slices.Concat(argv, m.c.st.MountArgs, m.Args), env, m.LogPath(), m.c.spec.Detach, daemonEnd)
	daemonEnd.Close() // Otherwise the pipe would stay open after the daemon has exited.
	if err != nil {
		return err
	}
	if err := m.c.save(); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, mountTimeout)
	defer cancel()
	ready := make(chan error, 1)
	go func(daemon *process) { ready <- waitReady(ctx, daemon, report, m.Point) }(m.Process)
	select {
	case err = <-ready:
	case <-ctx.Done():
		err = cfs.Errorf(op, cfs.Timeout, "%w; last lines of the daemon's log:\n%s", ctx.Err(), Tail(m.LogPath(), 8))
	}
	if err != nil {
		m.Process.kill() // This also ends a call that is blocked in the mount.
		return errors.Join(err, m.detach())
	}
	m.c.log.Info("mounted", "point", m.Point, "pid", m.Process.PID)
	return nil
}

// waitReady waits until daemon has reported its start on a pipe, and has served a request at point.
func waitReady(ctx context.Context, daemon *process, report *os.File, point string) error {
	op := "mount " + point
	// The mount table is no proof, because a daemon can fail after mount(2). Every release writes
	// this line once its start is complete.
	if line, _ := bufio.NewReader(report).ReadString('\n'); line != "ok\n" {
		// The daemon logs the reason as it exits.
		if err := daemon.wait(ctx); err != nil {
			return err
		}
		return daemon.died(op)
	}
	if _, err := os.ReadDir(point); err != nil {
		return cfs.E(op, cfs.KindOf(err), err)
	}
	return nil
}

// Unmount takes the mount off and returns when its daemon, having written
// everything back, has ended. When that fails it is taken off by force.
func (m *Mount) Unmount(ctx context.Context) error {
	op := "unmount " + m.Point
	ctx, cancel := context.WithTimeout(ctx, unmountTimeout)
	defer cancel()
	umount := func() ([]byte, error) {
		cmd := exec.CommandContext(ctx, m.c.st.Binary, "umount", m.Point)
		cmd.Env = childEnv()
		cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
		cmd.WaitDelay = time.Second
		return cmd.CombinedOutput()
	}
	out, err := umount()
	// A process that is just being started has copies of all descriptors until it executes its program.
	for begun := time.Now(); err != nil && strings.Contains(string(out), syscall.EBUSY.Error()) && time.Since(begun) < busyFor; out, err = umount() {
		time.Sleep(busyFor / 40)
	}
	if err != nil {
		err = cfs.Errorf(op, cfs.IO, "%w: %s", err, strings.TrimSpace(string(out)))
	} else {
		m.Process.signal(syscall.SIGTERM) // it would serve a copy of the mount in another mount namespace
		err = m.Process.wait(ctx)
	}
	if err != nil {
		m.Process.kill()
		m.detach()
		return err
	}
	m.c.log.Info("unmounted", "point", m.Point)
	return nil
}

// Remount unmounts and mounts again: the daemon starts with an empty cache and
// the kernel has dropped its pages.
func (m *Mount) Remount(ctx context.Context) error {
	if err := m.Unmount(ctx); err != nil {
		return err
	}
	return m.start(ctx)
}

// Kill ends the daemon with SIGKILL and takes the dead mount off.
func (m *Mount) Kill() error {
	m.Process.kill()
	return m.detach()
}

// Counters are the values that the daemon's /metrics serves, those of one name added up.
func (m *Mount) Counters(ctx context.Context) (map[string]float64, error) {
	samples, err := scrape.Read(ctx, m.Metrics, m.c.identityOf(m.identityDir()))
	return scrape.Sums(samples), err
}

// Counter returns the sum of the daemon's samples that have a name and a label, such as op="read".
// An empty label matches all samples. It returns cfs.NotFound if no sample matches.
func (m *Mount) Counter(ctx context.Context, name, label string) (float64, error) {
	samples, err := scrape.Read(ctx, m.Metrics, m.c.identityOf(m.identityDir()))
	if err != nil {
		return 0, err
	}
	return scrape.Sum(samples, name, label)
}

// mounted reports whether a file system is mounted at the mount point.
func (m *Mount) mounted() bool {
	// The mount table has no symbolic links. The mount point itself may not respond.
	dir, err := filepath.EvalSymlinks(filepath.Dir(m.Point))
	if err != nil {
		return false
	}
	_, found, _ := mountinfo.At(filepath.Join(dir, filepath.Base(m.Point)))
	return found
}

// detach takes a mount off whose daemon is dead.
func (m *Mount) detach() error {
	for m.mounted() {
		if err := fusermount.Unmount(m.Point, unix.MNT_FORCE|unix.MNT_DETACH); err != nil {
			return cfs.E("detach "+m.Point, cfs.KindOf(err), err)
		}
	}
	return nil
}
