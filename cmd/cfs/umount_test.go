package main

import (
	"bytes"
	"context"
	"errors"
	"io"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/cmd/cfs/internal/mountd"
	"github.com/claudefs/claudefs/internal/mountinfo"
	"github.com/claudefs/claudefs/internal/testkit"
)

// freeze stops the server's process until the returned function is called or the test ends.
func (s *server) freeze(t *testing.T) (thaw func()) {
	t.Helper()
	if err := s.cmd.Process.Signal(syscall.SIGSTOP); err != nil {
		t.Fatal(err)
	}
	var status syscall.WaitStatus
	if _, err := syscall.Wait4(s.cmd.Process.Pid, &status, syscall.WUNTRACED, nil); err != nil {
		t.Fatal(err)
	}
	thaw = func() { _ = s.cmd.Process.Signal(syscall.SIGCONT) }
	t.Cleanup(thaw)
	return thaw
}

// requireUnmounted checks the place too, because another test's mount may reuse the number at once.
func requireUnmounted(t *testing.T, point, dev string) {
	t.Helper()
	m, found, err := mountinfo.At(point)
	if mounted := found && m.Dev == dev; err != nil || mounted {
		t.Fatalf("still mounted: %v, %v", mounted, err)
	}
}

func TestUmountWithServersDown(t *testing.T) {
	needMount(t)
	s := startServer(t, "cfs", "server")
	point := mountDir(t)
	mount := func(t *testing.T) (daemon *exec.Cmd, log *syncBuffer, dev string) {
		daemon, log = mountNow(t, point, "--server", s.addr, "--cache-ttl", "0")
		m, found, err := mountinfo.At(point)
		if err != nil || !found {
			t.Fatalf("%s is not mounted: %v", point, err)
		}
		return daemon, log, m.Dev
	}

	t.Run("idle", func(t *testing.T) {
		daemon, log, dev := mount(t)
		// The mount keeps the exclusive lease of the file, and cannot return it.
		f, err := os.Create(filepath.Join(point, "synced"))
		if err != nil {
			t.Fatal(err)
		}
		if err := errors.Join(f.Sync(), f.Close()); err != nil {
			t.Fatal(err)
		}
		link := filepath.Join(t.TempDir(), "link")
		if err := os.Symlink(point, link); err != nil {
			t.Fatal(err)
		}
		thaw := s.freeze(t)
		// The command must return without reaching its timeout.
		mustRun(t, "cfs", "umount", "--timeout", "1h", link+"/")
		requireUnmounted(t, point, dev)
		thaw()
		ends(t, daemon, log, 0)
	})

	t.Run("dirty", func(t *testing.T) {
		daemon, log, dev := mount(t)
		f, err := os.Create(filepath.Join(point, "dirty"))
		if err != nil {
			t.Fatal(err)
		}
		// A write blocks until the mount has a space grant, so get one while the server responds.
		_, err = f.WriteString("synced, ")
		if err := errors.Join(err, f.Sync()); err != nil {
			t.Fatal(err)
		}
		thaw := s.freeze(t)
		_, err = f.WriteString("dirty")
		if err := errors.Join(err, f.Close()); err != nil {
			t.Fatal(err)
		}
		// The command's timeout also covers the detach, so run its two steps separately. The wait
		// cannot succeed while the server is frozen, however long it takes.
		wait, err := mountd.Unmount(point)
		if err != nil || wait == nil {
			t.Fatalf("Unmount found no daemon: %v", err)
		}
		requireUnmounted(t, point, dev)
		ctx, cancel := context.WithTimeout(t.Context(), 500*time.Millisecond)
		defer cancel()
		if err := wait(ctx); !errors.Is(err, cfs.Timeout) || !strings.Contains(err.Error(), "not committed") {
			t.Errorf("wait for the daemon: %v", err)
		}
		thaw()
		ends(t, daemon, log, 0)
		mount(t)
		if got, err := os.ReadFile(f.Name()); err != nil || string(got) != "synced, dirty" {
			t.Errorf("after the server returned: %q, %v", got, err)
		}
		mustRun(t, "cfs", "umount", point)
	})
}

func TestDaemonDescriptorsAndLog(t *testing.T) {
	needMount(t)
	s := startServer(t, "cfs", "server")
	point := mountDir(t)
	dir := filepath.Dir(point) // Short enough for a socket address.
	t.Setenv(logDirEnv, filepath.Join(dir, "logs"))
	t.Setenv(syslogSocketEnv, filepath.Join(dir, "syslog"))

	t.Run("inherited pipe is closed", func(t *testing.T) {
		r, w, err := os.Pipe()
		if err != nil {
			t.Fatal(err)
		}
		defer r.Close()
		cmd := exec.Command(testkit.Build(t, "cfs"), "mount", point, "--server", s.addr)
		cmd.ExtraFiles = []*os.File{w, w, w}
		if out, err := cmd.CombinedOutput(); errors.Join(err, w.Close()) != nil {
			t.Fatalf("mount: %v: %s", err, out)
		}
		defer mustRun(t, "cfs", "umount", point)
		_ = r.SetReadDeadline(time.Now().Add(testPatience))
		if _, err := io.ReadAll(r); err != nil {
			t.Errorf("the daemon holds the pipe open: %v", err)
		}
	})

	t.Run("file without syslog", func(t *testing.T) {
		mustRun(t, "cfs", "mount", point, "--server", s.addr)
		mustRun(t, "cfs", "umount", point)
		log, err := os.ReadFile(filepath.Join(dir, "logs", defaultLogName))
		if err != nil || !bytes.Contains(log, []byte("msg=mounted")) {
			t.Errorf("default log file: %q, %v", log, err)
		}
	})

	t.Run("syslog", func(t *testing.T) {
		socket, err := net.ListenPacket("unixgram", os.Getenv(syslogSocketEnv))
		if err != nil {
			t.Fatal(err)
		}
		defer socket.Close()
		mounted := make(chan string, 1)
		go func() { // Keeps reading, because a full socket would block the daemon.
			buf := make([]byte, 4096)
			for {
				n, _, err := socket.ReadFrom(buf)
				if err != nil {
					return
				}
				if bytes.Contains(buf[:n], []byte("msg=mounted")) {
					mounted <- string(buf[:n])
				}
			}
		}()
		mustRun(t, "cfs", "mount", point, "--server", s.addr)
		mustRun(t, "cfs", "umount", point)
		select {
		case record := <-mounted:
			const daemonInfo = "<30>"
			if !strings.HasPrefix(record, daemonInfo) || !strings.Contains(record, point) {
				t.Errorf("syslog record %q", record)
			}
		case <-time.After(testPatience):
			t.Error("syslog received no record of the mount")
		}
	})
}
