package mount

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"slices"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/cluster"
	"github.com/claudefs/claudefs/internal/mountctl"
	"github.com/claudefs/claudefs/internal/testkit"
	"github.com/claudefs/claudefs/internal/verify/posixcheck"
	"github.com/claudefs/claudefs/test/internal/harness"
)

// recoverable is a mount whose daemons the test starts and kills.
type recoverable struct {
	*testing.T
	binary string // of the next daemon
	point  string
	args   []string
	daemon *exec.Cmd
}

func newRecoverable(t *testing.T, c *cluster.Cluster, args ...string) *recoverable {
	return newRecoverableOf(t, c, harness.Binary(t), args...)
}

// newRecoverableOf runs the first daemon from the given binary.
func newRecoverableOf(t *testing.T, c *cluster.Cluster, binary string, args ...string) *recoverable {
	m := &recoverable{T: t, binary: binary, point: harness.TempDir(t)}
	m.args = append([]string{"mount", m.point, "--foreground", "--tls=off", "--server", c.Addrs()[0]}, args...)
	t.Cleanup(func() { _ = unix.Unmount(m.point, unix.MNT_FORCE|unix.MNT_DETACH) })
	if binary == harness.Binary(t) {
		m.prepare()()
	} else {
		m.prepare(harness.OverDev)()
	}
	m.binary = harness.Binary(t)
	return m
}

// mountAgain starts a daemon for a mount that harness.StartDaemon has made.
func mountAgain(t *testing.T, c *cluster.Cluster, point string, args ...string) *recoverable {
	m := &recoverable{T: t, binary: harness.Binary(t), point: point}
	m.args = []string{"mount", point, "--foreground", "--tls=off", "--server", strings.Join(c.Addrs(), ",")}
	m.prepare(args...)()
	return m
}

// prepare forks a daemon that waits to be started. Later, its exec would have to flush the open
// files of a mount that has no daemon.
func (m *recoverable) prepare(args ...string) (start func()) {
	cmd := exec.Command("sh", slices.Concat([]string{"-c", `read _ && exec "$@" --ready-fd=3 3>&1 >&2`, "sh", m.binary}, m.args, args)...)
	cmd.Stderr = m.Output()
	in, inErr := cmd.StdinPipe()
	out, outErr := cmd.StdoutPipe()
	must(m.T, errors.Join(inErr, outErr, cmd.Start()))
	m.Cleanup(func() { _, _ = cmd.Process.Kill(), cmd.Wait() })
	return func() {
		m.daemon = cmd
		fmt.Fprintln(in)
		if report, err := io.ReadAll(out); string(report) != "ok\n" {
			m.Fatalf("the daemon reports %q: %v", report, err)
		}
	}
}

func (m *recoverable) signal(s os.Signal) error {
	must(m.T, m.daemon.Process.Signal(s))
	return m.daemon.Wait()
}

func (m *recoverable) open(name string, flags int) *os.File {
	return posixcheck.Open(m.T, m.point+"/"+name, flags, 0o644)
}

func (m *recoverable) wantRead(f *os.File, want []byte) {
	m.Helper()
	if got, err := io.ReadAll(io.NewSectionReader(f, 0, 1<<30)); err != nil || !bytes.Equal(got, want) {
		m.Errorf("%s has %d bytes that are not the %d expected: %v", f.Name(), len(got), len(want), err)
	}
}

// writeRecoveryFiles writes data to three files, and returns the mount point that it used.
func writeRecoveryFiles(t *testing.T, c *cluster.Cluster) (point string, data []byte) {
	point, data = harness.Mount(t, c, "other").Point, posixcheck.Content(1, 4<<20)
	for _, name := range []string{"plain", "cached", "locked"} {
		must(t, posixcheck.WriteFile(point+"/"+name, data))
	}
	return point, data
}

// recoverFromCrashes kills a daemon of the given binary, and later a successor of this build. The
// handles that write or lock survive only if the first daemon records its changes and locks.
func recoverFromCrashes(t *testing.T, c *cluster.Cluster, binary, other string, data []byte, recorded bool) {
	m := newRecoverableOf(t, c, binary, "--cache-dir", harness.CacheDir(c, "recoverable"))
	second, takeOver, third := m.prepare(), m.prepare("--takeover"), m.prepare()
	if out, err := exec.Command(harness.Binary(t), "cache", "warm", m.point+"/cached").CombinedOutput(); err != nil {
		t.Logf("without passthrough: %s", out)
	}
	dir, plain, cached, locked := m.open("", os.O_RDONLY), m.open("plain", os.O_RDONLY), m.open("cached", os.O_RDONLY), m.open("locked", os.O_RDONLY)
	written := m.open("written", os.O_WRONLY|os.O_CREATE)
	_, err := written.Write(data)
	must(t, errors.Join(err, written.Sync(), unix.Flock(int(locked.Fd()), unix.LOCK_EX)))
	check := func() {
		t.Helper()
		for _, f := range []*os.File{plain, cached, m.open("cached", os.O_RDONLY), m.open("written", os.O_RDONLY)} {
			m.wantRead(f, data)
		}
		if recorded {
			_, err = written.WriteAt(data, 0)
			must(t, errors.Join(err, written.Sync(), dir.Sync()))
			m.wantRead(locked, data)
			return
		}
		posixcheck.WantErrno(t, "fsync of a directory", dir.Sync(), unix.EIO)
		_, err = written.Write(data)
		posixcheck.WantErrno(t, "write", err, unix.EIO)
		posixcheck.WantErrno(t, "fsync", written.Sync(), unix.EIO)
		posixcheck.WantErrno(t, "ftruncate", written.Truncate(0), unix.EIO)
		_, err = locked.Read(make([]byte, 1))
		posixcheck.WantErrno(t, "read without the lock", err, unix.EIO)
	}
	_ = m.signal(unix.SIGKILL)
	second()
	check()
	if err := unix.Flock(int(posixcheck.Open(t, other+"/locked", os.O_RDONLY, 0).Fd()), unix.LOCK_EX|unix.LOCK_NB); (err != nil) != recorded {
		t.Errorf("a lock on another mount: %v", err)
	}
	takeOver()
	check()
	_ = m.signal(unix.SIGKILL)
	third()
	check()
	if names, err := dir.Readdirnames(0); len(names) != 4 {
		t.Errorf("the open directory has %q: %v", names, err)
	}
}

func TestMountOutlivesItsDaemon(t *testing.T) {
	testkit.Long(t)
	if harness.InIdleChild(t) {
		return
	}
	c := harness.Start(t, func(s *cluster.Spec) { s.Nodes = 1 })
	other, data := writeRecoveryFiles(t, c)

	t.Run("crash", func(t *testing.T) { recoverFromCrashes(t, c, harness.Binary(t), other, data, true) })

	t.Run("requests in progress", func(t *testing.T) {
		m := newRecoverable(t, c)
		next, statfs, chmod := m.prepare(), make(chan error), make(chan error)
		f := m.open("plain", os.O_RDONLY)
		must(t, c.Pause(1))
		go func() { chmod <- f.Chmod(0o600) }()
		go func() { statfs <- unix.Fstatfs(int(f.Fd()), new(unix.Statfs_t)) }()
		awaitKernelStack(t, os.Getpid(), "fuse_statfs")
		_ = m.signal(unix.SIGKILL)
		must(t, c.Resume(1))
		next()
		m.wantRead(f, data)
		read, change := <-statfs, <-chmod
		t.Log(read, change)
		// The daemon may not have read the change. Before Linux 6.9, the calls only have to return.
		if kernelAtLeast(t, 6, 9) && (read != nil || change != nil && !errors.Is(change, unix.EIO)) {
			t.Errorf("statfs: %v; chmod: %v", read, change)
		}
	})

	t.Run("stop", func(t *testing.T) {
		m := newRecoverable(t, c, "--keep-mounted")
		next, different := m.prepare(), m.prepare("-o", "ro")
		log := m.open("log", os.O_WRONLY|os.O_CREATE|os.O_APPEND)
		_, err := log.WriteString("before ")
		must(t, errors.Join(err, m.signal(unix.SIGTERM)))
		next()
		_, err = log.WriteString("after")
		must(t, errors.Join(err, mountctl.Sync(m.open("", os.O_RDONLY))))
		_ = m.signal(unix.SIGKILL)
		different()
		posixcheck.WantErrno(t, "fsync on a replaced mount", log.Sync(), unix.ENOTCONN)
		m.wantRead(m.open("log", os.O_RDONLY), []byte("before after"))
	})
}
