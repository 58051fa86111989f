package posixcheck

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/cfs"
)

func checkXattrs(t *testing.T, a, b string) {
	Must(t, WriteFile(a+"/f", nil))
	big := Content(5, cfs.MaxXattrValue)
	Must(t, unix.Setxattr(a+"/f", "user.big", big, unix.XATTR_CREATE))
	Must(t, unix.Setxattr(a+"/f", "trusted.t", []byte("t"), 0))
	Must(t, unix.Setxattr(a+"/f", "security.s", nil, 0))
	got := make([]byte, len(big)+1)
	n, err := unix.Getxattr(b+"/f", "user.big", got)
	if err != nil || !bytes.Equal(got[:n], big) {
		t.Errorf("the other mount has %d bytes, %v", n, err)
	}
	list := make([]byte, 100)
	n, err = unix.Listxattr(b+"/f", list)
	if err != nil || string(list[:n]) != "security.s\x00trusted.t\x00user.big\x00" {
		t.Errorf("the other mount lists %q, %v", list[:n], err)
	}
	Must(t, unix.Removexattr(b+"/f", "user.big"))
	_, err = unix.Getxattr(a+"/f", "user.big", nil)
	WantErrno(t, "an attribute that the other mount has removed", err, unix.ENODATA)
	Must(t, os.Symlink("f", a+"/link"))
	WantErrno(t, "user.* of a symbolic link", unix.Lsetxattr(a+"/link", "user.x", nil, 0), unix.EPERM)
	Must(t, unix.Lsetxattr(a+"/link", "trusted.x", []byte("x"), 0))
	WantErrno(t, "a namespace that is not kept", unix.Setxattr(a+"/f", "system.other", nil, 0), unix.EOPNOTSUPP)
	dir := DirFD(t, a)
	AsUser(t, 1234, func() error {
		if err := unix.Setxattr(fmt.Sprintf("/proc/self/fd/%d/f", dir), "user.x", nil, 0); !errors.Is(err, unix.EACCES) {
			return fmt.Errorf("user.* of a file of others: %v", err)
		}
		return nil
	})
}

func checkACLs(t *testing.T, a, b string) {
	Must(t, WriteFile(a+"/f", []byte("x")))
	Must(t, os.Chmod(a+"/f", 0o600))
	inA, inB := DirFD(t, a), DirFD(t, b)
	opens := func(dir int, name string, want error) func() error {
		return func() error {
			fd, err := unix.Openat(dir, name, unix.O_RDWR, 0)
			if err == nil {
				unix.Close(fd)
			}
			if !errors.Is(err, want) {
				return fmt.Errorf("open of %s: %v, want %v", name, err, want)
			}
			return nil
		}
	}
	AsUser(t, 1234, opens(inA, "f", unix.EACCES))
	Must(t, unix.Setxattr(a+"/f", cfs.XattrACLAccess, ACLBytes([3]uint32{1, 6}, [3]uint32{2, 6, 1234}, [3]uint32{4, 0}, [3]uint32{16, 6}, [3]uint32{32, 0}), 0))
	AsUser(t, 1234, opens(inA, "f", nil))
	AsUser(t, 4321, opens(inA, "f", unix.EACCES))
	if st := Stat(t, a+"/f"); st.Mode&0o777 != 0o660 {
		t.Errorf("mode %o under the ACL", st.Mode)
	}
	AsUser(t, 1234, opens(inB, "f", nil))
	AsUser(t, 4321, opens(inB, "f", unix.EACCES))
	// chmod sets the mask, which the named user is under.
	Must(t, os.Chmod(a+"/f", 0o600))
	AsUser(t, 1234, opens(inA, "f", unix.EACCES))
	// A new file inherits the directory's default ACL, and ignores the umask.
	Must(t, os.Mkdir(a+"/d", 0o755))
	Must(t, unix.Setxattr(a+"/d", cfs.XattrACLDefault, ACLBytes([3]uint32{1, 7}, [3]uint32{2, 6, 1234}, [3]uint32{4, 0}, [3]uint32{16, 7}, [3]uint32{32, 0}), 0))
	Must(t, Open(t, a+"/d/f", unix.O_CREAT|unix.O_WRONLY, 0o666).Close())
	Must(t, os.Mkdir(a+"/d/sub", 0o777))
	AsUser(t, 1234, opens(inA, "d/f", nil))
	if n, err := unix.Getxattr(a+"/d/sub", cfs.XattrACLDefault, nil); err != nil || n == 0 {
		t.Errorf("the directory's default ACL: %d bytes, %v", n, err)
	}
	if st := Stat(t, a+"/d/f"); st.Mode&0o777 != 0o660 {
		t.Errorf("mode %o under the default ACL", st.Mode)
	}
}

func checkTimes(t *testing.T, a, b string) {
	before := time.Now().Add(-2 * time.Second)
	Must(t, WriteFile(a+"/f", []byte("x")))
	var born unix.Statx_t
	Must(t, unix.Statx(unix.AT_FDCWD, a+"/f", 0, unix.STATX_BASIC_STATS|unix.STATX_BTIME, &born))
	if at := time.Unix(born.Btime.Sec, int64(born.Btime.Nsec)); born.Mask&unix.STATX_BTIME == 0 || at.Before(before) || at.After(time.Now().Add(2*time.Second)) {
		t.Errorf("born at %v, mask %#x", at, born.Mask)
	}
	set := []unix.Timespec{{Sec: -3, Nsec: 7}, {Sec: 1 << 32, Nsec: 999_999_999}}
	Must(t, unix.UtimesNanoAt(unix.AT_FDCWD, a+"/f", set, 0))
	for _, path := range []string{a + "/f", b + "/f"} {
		if st := Stat(t, path); st.Atim != set[0] || st.Mtim != set[1] {
			t.Errorf("%s: times %v %v", path, st.Atim, st.Mtim)
		}
	}
	var x unix.Statx_t
	Must(t, unix.Statx(unix.AT_FDCWD, b+"/f", 0, unix.STATX_BASIC_STATS|unix.STATX_BTIME, &x))
	if x.Btime != born.Btime {
		t.Errorf("born at %v, and at %v for the other mount", born.Btime, x.Btime)
	}
	// Each change updates ctime, and only a change of the data updates mtime.
	changed := func(what string, do func() error, mtime bool) {
		t.Helper()
		old := Stat(t, a+"/f")
		Must(t, do())
		now := Stat(t, a+"/f")
		if now.Ctim.Nano() <= old.Ctim.Nano() || mtime != (now.Mtim != old.Mtim) {
			t.Errorf("%s: ctime %v to %v, mtime %v to %v", what, old.Ctim, now.Ctim, old.Mtim, now.Mtim)
		}
	}
	changed("chmod", func() error { return os.Chmod(a+"/f", 0o600) }, false)
	changed("link", func() error { return os.Link(a+"/f", a+"/g") }, false)
	changed("unlink", func() error { return os.Remove(a + "/g") }, false)
	changed("setxattr", func() error { return unix.Setxattr(a+"/f", "user.x", []byte("x"), 0) }, false)
	changed("truncate", func() error { return os.Truncate(a+"/f", 100) }, true)
	changed("write", func() error { return WriteFile(a+"/f", []byte("y")) }, true)
	dir := Stat(t, a)
	Must(t, os.Mkdir(a+"/d", 0o755))
	if now := Stat(t, a); now.Mtim.Nano() <= dir.Mtim.Nano() || now.Ctim != now.Mtim || now.Nlink != dir.Nlink+1 {
		t.Errorf("the directory before %+v and after mkdir %+v", dir, now)
	}
}

func checkRelatime(t *testing.T, a, b string) {
	Must(t, WriteFile(a+"/f", []byte("x")))
	old := Stat(t, a+"/f")
	SameBytes(t, "the file", a+"/f", []byte("x"))
	first := Stat(t, a+"/f")
	if first.Atim.Nano() <= old.Atim.Nano() || first.Mtim != old.Mtim || first.Ctim != old.Ctim {
		t.Errorf("read: atime %v to %v, ctime %v to %v", old.Atim, first.Atim, old.Ctim, first.Ctim)
	}
	for start := time.Now(); Stat(t, b+"/f").Atim != first.Atim; time.Sleep(50 * time.Millisecond) {
		if time.Since(start) > time.Minute {
			t.Fatal("the other mount does not see the new atime")
		}
	}
	// atime stays until the file changes or a day has passed.
	SameBytes(t, "the file", a+"/f", []byte("x"))
	SameBytes(t, "the file", b+"/f", []byte("x"))
	if now := Stat(t, a+"/f"); now.Atim != first.Atim {
		t.Errorf("read again: atime %v to %v", first.Atim, now.Atim)
	}
	yesterday := []unix.Timespec{unix.NsecToTimespec(first.Atim.Nano() - int64(25*time.Hour)), unix.NsecToTimespec(first.Atim.Nano() - int64(50*time.Hour))}
	Must(t, unix.UtimesNanoAt(unix.AT_FDCWD, a+"/f", yesterday, 0))
	if now := Stat(t, a+"/f"); now.Atim != yesterday[0] {
		t.Errorf("set to %v: %v", yesterday[0], now.Atim)
	}
	Must(t, unix.Fadvise(int(Open(t, a+"/f", unix.O_WRONLY, 0).Fd()), 0, 0, unix.FADV_DONTNEED))
	f := Open(t, a+"/f", unix.O_RDONLY|unix.O_NOATIME, 0)
	_, err := f.Read(make([]byte, 1))
	Must(t, err)
	if now := Stat(t, a+"/f"); now.Atim != yesterday[0] {
		t.Errorf("read with O_NOATIME: %v to %v", yesterday[0], now.Atim)
	}
	Must(t, f.Close())
	Must(t, WriteFile(b+"/f", []byte("y")))
	SameBytes(t, "the changed file", a+"/f", []byte("y"))
	if now := Stat(t, a+"/f"); now.Atim.Nano() <= now.Mtim.Nano() {
		t.Errorf("read after a change: atime %v, mtime %v", now.Atim, now.Mtim)
	}
}

func checkUmask(t *testing.T, a, _ string) {
	dir := DirFD(t, a)
	old := unix.Umask(0o027)
	defer unix.Umask(old)
	AsUser(t, 1234, func() error {
		fd, err := unix.Openat(dir, "f", unix.O_CREAT|unix.O_WRONLY, 0o666)
		if err == nil {
			err = unix.Close(fd)
		}
		return errors.Join(err, unix.Mkdirat(dir, "d", 0o777), unix.Mknodat(dir, "p", unix.S_IFIFO|0o666, 0))
	})
	for name, want := range map[string]uint32{"f": 0o640, "d": 0o750, "p": 0o640} {
		if st := Stat(t, a+"/"+name); st.Mode&0o7777 != want || st.Uid != 1234 || st.Gid != 1234 {
			t.Errorf("%s: mode %o of %d:%d, want %o", name, st.Mode, st.Uid, st.Gid, want)
		}
	}
	// A set-group-ID directory passes on its group.
	Must(t, os.Chown(a, 0, 77))
	Must(t, unix.Chmod(a, 0o2777))
	AsUser(t, 1234, func() error { return unix.Mkdirat(dir, "inherits", 0o755) })
	if st := Stat(t, a+"/inherits"); st.Gid != 77 || st.Mode&unix.S_ISGID == 0 {
		t.Errorf("gid %d mode %o in a set-group-ID directory", st.Gid, st.Mode)
	}
}

// fileCapability is a security.capability of version 2 that permits CAP_NET_RAW.
var fileCapability = []byte{1, 0, 0, 2, 0, 0x20, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0}

// checkPrivileges checks that each change clears the set-ID bits and file capabilities.
func checkPrivileges(t *testing.T, a, b string) {
	dir := DirFD(t, a)
	for name, do := range map[string]func(fd int) error{
		"write":     func(fd int) error { _, err := unix.Write(fd, []byte("x")); return err },
		"truncate":  func(fd int) error { return unix.Ftruncate(fd, 1) },
		"fallocate": func(fd int) error { return unix.Fallocate(fd, 0, 0, 100) },
		"chown":     nil,
	} {
		Must(t, WriteFile(b+"/"+name, []byte("abc")))
		Must(t, unix.Chmod(b+"/"+name, 0o6777))
		Must(t, unix.Setxattr(b+"/"+name, "security.capability", fileCapability, 0))
		if st := Stat(t, a+"/"+name); st.Mode&0o7777 != 0o6777 {
			t.Fatalf("%s: mode %o before it", name, st.Mode)
		}
		if do == nil {
			Must(t, os.Chown(a+"/"+name, 5, 5))
		} else {
			AsUser(t, 1234, func() error {
				fd, err := unix.Openat(dir, name, unix.O_WRONLY, 0)
				if err == nil {
					err = errors.Join(do(fd), unix.Close(fd))
				}
				return err
			})
		}
		if st := Stat(t, a+"/"+name); st.Mode&0o7777 != 0o777 {
			t.Errorf("%s: mode %o after it", name, st.Mode)
		}
		_, err := unix.Getxattr(a+"/"+name, "security.capability", nil)
		WantErrno(t, name+": the capability", err, unix.ENODATA)
	}
}

func checkPermissions(t *testing.T, a, _ string) {
	Must(t, WriteFile(a+"/f", []byte("x")))
	Must(t, os.Chmod(a+"/f", 0o640))
	Must(t, os.Mkdir(a+"/sticky", 0o777))
	Must(t, os.Chmod(a+"/sticky", 0o777|os.ModeSticky))
	Must(t, WriteFile(a+"/sticky/root", nil))
	dir := DirFD(t, a)
	AsUser(t, 1234, func() error {
		var errs []error
		denied := func(what string, err error, want syscall.Errno) {
			if !errors.Is(err, want) {
				errs = append(errs, fmt.Errorf("%s: %v, want %v", what, err, want))
			}
		}
		_, err := unix.Openat(dir, "f", unix.O_RDONLY, 0)
		denied("reading", err, unix.EACCES)
		denied("chmod", unix.Fchmodat(dir, "f", 0o666, 0), unix.EPERM)
		denied("chown", unix.Fchownat(dir, "f", 1234, -1, 0), unix.EPERM)
		denied("unlink from a sticky directory", unix.Unlinkat(dir, "sticky/root", 0), unix.EPERM)
		denied("mknod of a device", unix.Mknodat(dir, "dev", unix.S_IFCHR, int(unix.Mkdev(1, 3))), unix.EPERM)

		return errors.Join(errs...)
	})
}
