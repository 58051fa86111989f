package mountd

import (
	"errors"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/claudefs/claudefs/cfs"
)

func TestMountDev(t *testing.T) {
	link := t.TempDir() + "/link"
	if err := os.Symlink("/proc", link); err != nil {
		t.Fatal(err)
	}
	proc, err1 := mountDev("/proc")
	own, err2 := mountDev(link) // The link is not followed.
	if err1 != nil || err2 != nil || proc == own {
		t.Errorf("/proc is %q (%v), a link to it %q (%v)", proc, err1, own, err2)
	}
	if _, err := mountDev(link + "/none/such"); err == nil {
		t.Error("a path that is not there has a device")
	}
}

func TestLockDirOfAnotherUserIsRejected(t *testing.T) {
	own, open, link, uid := t.TempDir(), t.TempDir(), t.TempDir()+"/link", os.Geteuid()
	if err := errors.Join(os.Chmod(own, 0o700), os.Chmod(open, 0o777), os.Symlink(own, link)); err != nil {
		t.Fatal(err)
	}
	if err := checkOwnDir(own, uid); err != nil {
		t.Error(err)
	}
	for dir, uid := range map[string]int{own: uid + 1, open: uid, link: uid} {
		if err := checkOwnDir(dir, uid); cfs.KindOf(err) != cfs.Permission {
			t.Errorf("%s for user %d: %v", dir, uid, err)
		}
	}
}

// An unmount reports a daemon that exited without releasing its lock.
func TestMountLockAfterCrash(t *testing.T) {
	t.Setenv("XDG_RUNTIME_DIR", t.TempDir())
	daemon, err := holdMountLock("test-dies")
	if err != nil {
		t.Fatal(err)
	}
	waiter := openMountLock("test-dies")
	if waiter == nil {
		t.Fatal("no lock file")
	}
	if err := daemon.f.Close(); err != nil {
		t.Fatal(err)
	}
	if err := waiter.wait(t.Context()); err == nil || !strings.Contains(err.Error(), "exited before the final flush") {
		t.Errorf("the wait ends with %v", err)
	}
	if openMountLock("test-dies") != nil {
		t.Error("the lock of a dead daemon appears held")
	}
}

func TestMountLockReportsFlushError(t *testing.T) {
	t.Setenv("XDG_RUNTIME_DIR", t.TempDir())
	for _, flushErr := range []error{nil, cfs.E("flush", cfs.NoSpace, nil)} {
		// Root ignores XDG_RUNTIME_DIR, so use a device number that no mount has.
		dev := "test-" + t.Name()
		daemon, err := holdMountLock(dev)
		if err != nil {
			t.Fatal(err)
		}
		waiter := openMountLock(dev)
		if waiter == nil {
			t.Fatal("no lock file")
		}
		done := make(chan error, 1)
		go func() { done <- waiter.wait(t.Context()) }()
		select {
		case err := <-done:
			t.Fatalf("the wait ended before the daemon: %v", err)
		case <-time.After(3 * lockPoll):
		}
		daemon.release(flushErr)
		err = <-done
		if (flushErr == nil) != (err == nil) || flushErr != nil && !strings.Contains(err.Error(), flushErr.Error()) {
			t.Errorf("released with %v, but wait returned %v", flushErr, err)
		}
		if again := openMountLock(dev); again != nil {
			t.Error("the lock file was not removed")
		}
	}
}
