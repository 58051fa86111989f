package posixcheck

import (
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"testing"

	"golang.org/x/sys/unix"
)

const (
	setIDOwner = 1234 // the user and the group of the files
	setIDOther = 2345

	capabilityXattr = "security.capability"
)

// writeByte opens a file in dir with the flags, and writes to it.
func writeByte(dir int, name string, flags int) error {
	return withFile(dir, name, flags, func(fd int) error {
		_, err := unix.Write(fd, []byte("x"))
		return err
	})
}

func withFile(dir int, name string, flags int, use func(fd int) error) error {
	fd, err := unix.Openat(dir, name, flags|unix.O_WRONLY|unix.O_CLOEXEC, 0)
	if err != nil {
		return err
	}
	return errors.Join(use(fd), unix.Close(fd))
}

// modifications returns the calls that modify a file in dir. They use a descriptor, because other
// users may not be able to search the directories above.
func modifications(dir int) map[string]func(name string) error {
	on := func(flags int, use func(fd int) error) func(string) error {
		return func(name string) error { return withFile(dir, name, flags, use) }
	}
	return map[string]func(string) error{
		"write":     func(name string) error { return writeByte(dir, name, 0) },
		"append":    func(name string) error { return writeByte(dir, name, unix.O_APPEND) },
		"overwrite": func(name string) error { return writeByte(dir, name, unix.O_TRUNC) },
		"O_TRUNC":   on(unix.O_TRUNC, func(int) error { return nil }),
		"ftruncate": on(0, func(fd int) error { return unix.Ftruncate(fd, 1) }),
		"fallocate": on(0, func(fd int) error { return unix.Fallocate(fd, 0, 0, 100) }),
		"truncate": func(name string) error {
			return unix.Truncate(fmt.Sprintf("/proc/self/fd/%d/%s", dir, name), 1)
		},
	}
}

// makeSetID creates a file of setIDOwner.
func makeSetID(t *testing.T, path string, mode uint32) {
	t.Helper()
	Must(t, WriteFile(path, []byte("program")))
	Must(t, errors.Join(unix.Chown(path, setIDOwner, setIDOwner), unix.Chmod(path, mode)))
}

// giveCapability gives a file CAP_NET_RAW.
func giveCapability(t *testing.T, path string) {
	t.Helper()
	value := binary.LittleEndian.AppendUint64(nil, 1<<unix.CAP_NET_RAW<<32|0x02000001) // vfs_cap_data
	Must(t, unix.Setxattr(path, capabilityXattr, append(value, make([]byte, 12)...), 0))
}

// wantPrivileges checks a file's mode, and whether it has capabilities.
func wantPrivileges(t *testing.T, path string, mode uint32, capable bool) {
	t.Helper()
	_, err := unix.Getxattr(path, capabilityXattr, nil)
	if err != unix.ENODATA {
		Must(t, err)
	}
	if got := Stat(t, path).Mode & 0o7777; got != mode || (err == nil) != capable {
		t.Errorf("%s: mode %o, capabilities %v; want %o, %v", path, got, err == nil, mode, capable)
	}
}

// SetIDBits checks which set-ID bits the modifications of files in dir clear. It needs root.
func SetIDBits(t *testing.T, dir string) {
	fd := DirFD(t, dir)
	for call, modify := range modifications(fd) {
		for _, c := range []struct {
			user       int
			mode, want uint32
		}{
			{setIDOther, 0o6777, 0o777},
			{setIDOther, 0o6766, 0o766},
			{setIDOther, 0o2766, 0o766},
			{setIDOwner, 0o6766, 0o2766},
			{0, 0o6777, 0o6777},
		} {
			name := fmt.Sprintf("%s of %o by %d", call, c.mode, c.user)
			makeSetID(t, dir+"/"+name, c.mode)
			AsUser(t, c.user, func() error { return modify(name) })
			wantPrivileges(t, dir+"/"+name, c.want, false)
		}
	}

	path := dir + "/attributes"
	makeSetID(t, path, 0o6777)
	giveCapability(t, path)
	AsUser(t, setIDOther, func() error {
		WantErrno(t, "chmod by another user", unix.Fchmodat(fd, "attributes", 0o777, 0), unix.EPERM)
		return nil
	})
	wantPrivileges(t, path, 0o6777, true)
	AsUser(t, setIDOwner, func() error { return unix.Fchmodat(fd, "attributes", 0o777, 0) })
	wantPrivileges(t, path, 0o777, true)
	Must(t, errors.Join(unix.Chmod(path, 0o6777), unix.Chown(path, setIDOther, -1)))
	wantPrivileges(t, path, 0o777, false)
}

// CopyUp checks that an overlayfs with its upper layer in dir keeps set-ID bits and capabilities
// when it copies a file up, and that later changes clear them. It needs root.
func CopyUp(t *testing.T, dir string) {
	local := t.TempDir()
	Must(t, unix.Mount("tmpfs", local, "tmpfs", 0, ""))
	defer func() { Must(t, unix.Unmount(local, unix.MNT_DETACH)) }()
	lower, merged := local+"/lower", local+"/merged"
	for _, path := range []string{lower, merged, dir + "/upper", dir + "/work"} {
		Must(t, os.Mkdir(path, 0o755))
	}
	for _, name := range []string{"touched", "chowned", "written", "emptied", "replaced"} {
		makeSetID(t, lower+"/"+name, 0o6777)
		giveCapability(t, lower+"/"+name)
	}
	Must(t, errors.Join(unix.Mkfifo(lower+"/fifo", 0), unix.Chmod(lower+"/fifo", 0o4666)))
	options := fmt.Sprintf("lowerdir=%s,upperdir=%s/upper,workdir=%[2]s/work", lower, dir)
	Must(t, unix.Mount("overlay", merged, "overlay", 0, options))
	defer func() { Must(t, unix.Unmount(merged, 0)) }()
	fd, err := unix.Open(merged, unix.O_DIRECTORY|unix.O_CLOEXEC, 0)
	Must(t, err)
	defer unix.Close(fd)

	AsUser(t, setIDOther, func() error {
		return errors.Join(unix.UtimesNanoAt(fd, "touched", nil, 0), unix.UtimesNanoAt(fd, "fifo", nil, 0),
			writeByte(fd, "written", 0), writeByte(fd, "emptied", unix.O_TRUNC))
	})
	// One thread makes the copies and changes their owners afterwards. A file that replaces a
	// whiteout starts in the work directory too.
	AsUser(t, 0, func() error {
		return errors.Join(unix.Fchownat(fd, "chowned", setIDOther, -1, 0),
			unix.Unlinkat(fd, "replaced", 0), unix.Mknodat(fd, "replaced", unix.S_IFREG, 0),
			unix.Fchmodat(fd, "replaced", 0o6777, 0), unix.Fchownat(fd, "replaced", setIDOther, -1, 0))
	})
	wantPrivileges(t, dir+"/upper/touched", 0o6777, true)
	wantPrivileges(t, dir+"/upper/fifo", 0o4666, false)
	for _, name := range []string{"chowned", "written", "emptied", "replaced"} {
		wantPrivileges(t, dir+"/upper/"+name, 0o777, false)
	}
}
