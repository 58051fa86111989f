package posix

import (
	"errors"
	"fmt"
	"os"
	"runtime"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/internal/verify/posixcheck"
	"github.com/claudefs/claudefs/test/internal/harness"
)

const (
	setIDOwner = 1234
	setIDGroup = 4321 // the group of the files
)

// setIDCaller is the identity of a thread that modifies a set-ID file.
type setIDCaller struct {
	uid, gid int
	groups   []int
	fsetid   bool
}

// run calls fn on a new thread that has the caller's identity.
func (c setIDCaller) run(fn func() error) error {
	done := make(chan error)
	go func() {
		runtime.LockOSThread() // never unlocked, so the thread ends with the goroutine
		err := errors.Join(unix.Setgroups(c.groups), unix.Setfsgid(c.gid), unix.Setfsuid(c.uid))
		header, caps := unix.CapUserHeader{Version: unix.LINUX_CAPABILITY_VERSION_3}, [2]unix.CapUserData{}
		err = errors.Join(err, unix.Capget(&header, &caps[0]))
		if caps[0].Effective &^= 1 << unix.CAP_FSETID; c.fsetid {
			caps[0].Effective |= 1 << unix.CAP_FSETID
		}
		if err = errors.Join(err, unix.Capset(&header, &caps[0])); err == nil {
			err = fn()
		}
		done <- err
	}()
	return <-done
}

// setIDCalls modify a file, given its path and a descriptor.
var setIDCalls = map[string]func(path string, fd int) error{
	"allocate": func(_ string, fd int) error { return unix.Fallocate(fd, 0, 0, 10) },
	"punch": func(_ string, fd int) error {
		return unix.Fallocate(fd, unix.FALLOC_FL_PUNCH_HOLE|unix.FALLOC_FL_KEEP_SIZE, 0, 10)
	},
	"zero": func(_ string, fd int) error { return unix.Fallocate(fd, unix.FALLOC_FL_ZERO_RANGE, 0, 10) },
	"write": func(_ string, fd int) error {
		_, err := unix.Write(fd, []byte("x"))
		return err
	},
	"copy": func(_ string, fd int) error {
		from, to := int64(0), int64(50)
		_, err := unix.CopyFileRange(fd, &from, fd, &to, 10, 0)
		return err
	},
	"truncate": func(path string, _ int) error { return unix.Truncate(path, 200) },
	"O_TRUNC":  func(path string, _ int) error { return os.WriteFile(path, nil, 0) },
	"chown":    func(path string, _ int) error { return unix.Chown(path, setIDOwner, -1) },
}

// modeAfter gives a file the mode, has the caller modify it, and returns the resulting mode.
func modeAfter(t *testing.T, path string, mode uint32, c setIDCaller, call func(string, int) error) uint32 {
	t.Helper()
	f, err := os.OpenFile(path, os.O_CREATE|os.O_RDWR, 0o666)
	must(t, err)
	defer f.Close()
	_, err = f.Write(make([]byte, 100))
	must(t, errors.Join(err, f.Chown(setIDOwner, setIDGroup), unix.Chmod(path, mode)))
	must(t, c.run(func() error { return call(path, int(f.Fd())) }))
	return posixcheck.Stat(t, path).Mode & 0o7777
}

// TestSetIDBitsLikeALocalDisk checks which set-ID bits each modification clears. It includes the
// cases of xfstests generic/683, 684 and 685.
func TestSetIDBitsLikeALocalDisk(t *testing.T) {
	c := harness.Start(t, nil)
	mounted, disk := fdPath(posixcheck.DirFD(t, harness.Mount(t, c, "a").Point)), fdPath(posixcheck.DirFD(t, ext4Dir(t)))
	callers := map[string]setIDCaller{
		"root":                    {fsetid: true},
		"root without CAP_FSETID": {},
		"user":                    {uid: setIDOwner, gid: 1},
		"user with CAP_FSETID":    {uid: setIDOwner, gid: 1, fsetid: true},
		"primary group":           {uid: setIDOwner, gid: setIDGroup},
		"supplementary group":     {uid: setIDOwner, gid: 1, groups: []int{2, setIDGroup}},
	}
	for who, caller := range callers {
		for name, call := range setIDCalls {
			for _, mode := range []uint32{0o6666, 0o6676, 0o6766, 0o2666, 0o2777} {
				file := fmt.Sprintf("/%s %s %o", who, name, mode)
				want := modeAfter(t, disk+file, mode, caller, call)
				if got := modeAfter(t, mounted+file, mode, caller, call); got != want {
					t.Errorf("%s by %s: mode %o became %o, want %o", name, who, mode, got, want)
				}
			}
		}
	}
}
