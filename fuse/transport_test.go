package fuse

import (
	"context"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/fuse/internal/kernel"
	"github.com/claudefs/claudefs/internal/testkit"
)

// needURing makes the test's mounts use FUSE over io_uring, or skips the test.
func needURing(t testing.TB) {
	t.Helper()
	testkit.NeedFUSE(t)
	testkit.NeedIOURing(t)
	if err := kernel.EnableURing(); err != nil {
		t.Skip(err)
	}
	t.Setenv(transportEnv, TransportURing)
}

// TestOverURing runs the tests of this package again, over io_uring instead of the default.
func TestOverURing(t *testing.T) {
	testkit.Long(t)
	needURing(t)
	cmd := exec.Command(os.Args[0], "-test.skip=^"+t.Name()+"$", "-test.timeout="+testkit.TimeLimit(2*time.Minute).String())
	out, err := cmd.CombinedOutput()
	if err != nil {
		t.Errorf("over io_uring: %v\n%s", err, out)
	}
}

func TestTransportIsWhatWasAskedFor(t *testing.T) {
	needURing(t)
	for _, c := range []struct {
		name  string
		uring bool
	}{{"", false}, {TransportURing, true}, {TransportDev, false}} {
		dir := t.TempDir()
		s, err := mount(Config{Mountpoint: dir, Source: "host-a:9400", Transport: c.name, Logger: testLogger(t)}, newMemFS().backend())
		check(t, err)
		queues := 0
		for _, task := range tasks(t) {
			if strings.Contains(task, "io_uring") {
				queues++
			}
		}
		if (queues > 0) != c.uring {
			t.Errorf("transport %q: %d rings", c.name, queues)
		}
		check(t, s.Unmount())
	}
	_, err := mount(Config{Mountpoint: t.TempDir(), Transport: "pigeon", Logger: testLogger(t)}, newMemFS().backend())
	if !errors.Is(err, cfs.Invalid) || !strings.Contains(err.Error(), "pigeon") {
		t.Errorf("an unknown transport: %v", err)
	}
}

// tasks are the open files of this process.
func tasks(t *testing.T) []string {
	all, err := filepath.Glob("/proc/self/fd/*")
	check(t, err)
	for i := range all {
		all[i], _ = os.Readlink(all[i]) // some are closed by now
	}
	return all
}

// More wait for a lock than there are threads to serve requests, and the unlock gets through.
func TestManyWaitForALock(t *testing.T) {
	m := newMemFS()
	dir, _ := mounted(t, m)
	unlockWithWaiters(t, m, dir, 1000)
}

// unlockWithWaiters checks that the mount at dir works while many threads wait for a lock.
func unlockWithWaiters(t *testing.T, m *memFS, dir string, waiters int) {
	path := dir + "/locked"
	holder, err := os.Create(path)
	check(t, err)
	defer holder.Close()
	check(t, unix.Flock(int(holder.Fd()), unix.LOCK_EX))
	var wg sync.WaitGroup
	failed := make(chan error, waiters)
	for range waiters {
		wg.Go(func() {
			fd, err := unix.Open(path, unix.O_RDWR|unix.O_CLOEXEC, 0)
			if err == nil {
				err = flockAll(fd)
				unix.Close(fd)
			}
			failed <- err
		})
	}
	testkit.Eventually(t, "all wait", func() bool { return m.locks.waiting() == waiters })
	check(t, os.WriteFile(dir+"/other", []byte("others go on"), 0o644))
	check(t, unix.Flock(int(holder.Fd()), unix.LOCK_UN))
	wg.Wait()
	for range waiters {
		if err := <-failed; err != nil {
			t.Fatalf("a waiter: %v", err)
		}
	}
}

// flockAll locks and unlocks; the runtime's own signals interrupt the wait.
func flockAll(fd int) error {
	for {
		err := unix.Flock(fd, unix.LOCK_SH)
		if !errors.Is(err, unix.EINTR) {
			return errors.Join(err, unix.Flock(fd, unix.LOCK_UN))
		}
	}
}

// A bug in the answer to one request is that request's EIO.
func TestPanicIsAnError(t *testing.T) {
	m := newMemFS()
	dir, _ := mounted(t, m)
	check(t, os.WriteFile(dir+"/f", []byte("text"), 0o644))
	hook := func(_ context.Context, call string, _ cfs.Ino) error {
		if call == "open" {
			panic("in a handler")
		}
		return nil
	}
	m.before.Store(&hook)
	_, err := os.Open(dir + "/f")
	wantErrno(t, "open", err, unix.EIO)
	m.before.Store(nil)
	_, err = os.ReadFile(dir + "/f")
	check(t, err)
}

// A forced unmount ends requests that are being served, and the transport with them.
func TestForcedUnmountEndsTheConnection(t *testing.T) {
	m := newMemFS()
	dir, s := mounted(t, m)
	check(t, os.WriteFile(dir+"/f", nil, 0o644))
	opening, release := make(chan struct{}), make(chan struct{})
	hook := func(_ context.Context, call string, _ cfs.Ino) error {
		if call == "open" {
			close(opening)
			<-release
		}
		return nil
	}
	m.before.Store(&hook)
	got := make(chan error, 1)
	go func() {
		_, err := unix.Open(dir+"/f", unix.O_RDONLY|unix.O_CLOEXEC, 0)
		got <- err
	}()
	<-opening
	check(t, unix.Unmount(dir, unix.MNT_FORCE|unix.MNT_DETACH))
	if err := <-got; err == nil {
		t.Error("opened after the connection was ended")
	}
	m.before.Store(nil)
	close(release)
	s.Wait()
}
