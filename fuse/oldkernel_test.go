package fuse

import (
	"context"
	"errors"
	"os"
	"runtime"
	"testing"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/verify/posixcheck"
)

// forKillFlags runs a check on a mount with HANDLE_KILLPRIV_V2, and on one without. Neither has
// O_TMPFILE.
func forKillFlags(t *testing.T, run func(t *testing.T, dir string)) {
	for name, without := range map[string]uint64{"5.15": 0, "5.10": gofuse.CAP_HANDLE_KILLPRIV_V2} {
		t.Run(name, func(t *testing.T) {
			m := newMemFS()
			m.without = without
			m.before.Store(new(func(_ context.Context, call string, _ cfs.Ino) error {
				if call == "tmpfile" {
					return cfs.Unsupported
				}
				return nil
			}))
			dir, s := mounted(t, m)
			if without != 0 && s.fs.kernel.Uses(without) {
				t.Fatal("the capability was negotiated")
			}
			run(t, dir)
		})
	}
}

func TestSetIDBitsOnOldKernels(t *testing.T) { forKillFlags(t, posixcheck.SetIDBits) }

func TestCopyUpOnOldKernels(t *testing.T) { forKillFlags(t, posixcheck.CopyUp) }

// TestImitatedCopyLosesSetID checks that a file that only looks like a copy does not stay
// set-user-ID when another caller changes its owner.
func TestImitatedCopyLosesSetID(t *testing.T) {
	runtime.LockOSThread() // AsUser then runs on other threads.
	defer runtime.UnlockOSThread()
	dir, _ := mounted(t, newMemFS())
	check(t, os.Mkdir(dir+"/work", 0))
	path := dir + "/work/#1"
	check(t, errors.Join(unix.Mknod(path, unix.S_IFREG, 0), unix.Chmod(path, 0o4755)))
	posixcheck.AsUser(t, 0, func() error { return unix.Chown(path, 1234, -1) })
	if mode := posixcheck.Stat(t, path).Mode & 0o7777; mode != 0o755 {
		t.Errorf("mode %o after a change of owner, want 755", mode)
	}
}

func TestOnlyClearsSetID(t *testing.T) {
	for _, c := range []struct {
		current, mode uint32
		want          bool
	}{
		{0o6777, 0o777, true},
		{0o6766, 0o2766, true},
		{0o777, 0o777, true}, // Another mount has cleared the bits since the kernel read them.
		{0o766, 0o2766, true},
		{0o6766, 0o766, false},
		{0o6777, 0o2777, false},
		{0o777, 0o4777, false},
		{0o4755, 0o777, false},
	} {
		if got := onlyClearsSetID(c.current, c.mode); got != c.want {
			t.Errorf("from %o to %o: got %v, want %v", c.current, c.mode, got, c.want)
		}
	}
}
