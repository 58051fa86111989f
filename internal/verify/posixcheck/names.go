package posixcheck

import (
	"errors"
	"fmt"
	"io"
	"os"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/cfs"
)

func checkTmpfile(t *testing.T, a, b string) {
	f := Open(t, a, unix.O_TMPFILE|unix.O_RDWR, 0o640)
	_, err := f.WriteString("named later")
	Must(t, err)
	var st unix.Stat_t
	Must(t, unix.Fstat(int(f.Fd()), &st))
	if st.Nlink != 0 {
		t.Errorf("%d links", st.Nlink)
	}
	Must(t, unix.Linkat(unix.AT_FDCWD, fmt.Sprintf("/proc/self/fd/%d", f.Fd()), unix.AT_FDCWD, a+"/named", unix.AT_SYMLINK_FOLLOW))
	Must(t, unix.Linkat(int(f.Fd()), "", unix.AT_FDCWD, a+"/again", unix.AT_EMPTY_PATH))
	Must(t, f.Close())
	SameBytes(t, "on the other mount", b+"/named", []byte("named later"))
	if st := Stat(t, b+"/again"); st.Nlink != 2 || st.Mode&0o777 != 0o640 {
		t.Errorf("%d links, mode %o", st.Nlink, st.Mode)
	}
	f = Open(t, a, unix.O_TMPFILE|unix.O_RDWR|unix.O_EXCL, 0o640)
	WantErrno(t, "naming a file that was to have no name", unix.Linkat(int(f.Fd()), "", unix.AT_FDCWD, a+"/never", unix.AT_EMPTY_PATH), unix.ENOENT)
}

func checkRenameFlags(t *testing.T, a, b string) {
	at := unix.AT_FDCWD
	Must(t, WriteFile(a+"/x", []byte("x")))
	Must(t, os.MkdirAll(a+"/d/sub", 0o755))
	WantErrno(t, "NOREPLACE", unix.Renameat2(at, a+"/x", at, a+"/d", unix.RENAME_NOREPLACE), unix.EEXIST)
	Must(t, unix.Renameat2(at, a+"/x", at, a+"/d/sub", unix.RENAME_EXCHANGE))
	SameBytes(t, "exchanged, on the other mount", b+"/d/sub", []byte("x"))
	if st := Stat(t, b+"/x"); st.Mode&unix.S_IFMT != unix.S_IFDIR {
		t.Errorf("the exchanged directory has mode %o on the other mount", st.Mode)
	}
	WantErrno(t, "exchange with nothing", unix.Renameat2(at, a+"/x", at, a+"/none", unix.RENAME_EXCHANGE), unix.ENOENT)
	WantErrno(t, "both", unix.Renameat2(at, a+"/x", at, a+"/d", unix.RENAME_EXCHANGE|unix.RENAME_NOREPLACE), unix.EINVAL)
	Must(t, unix.Renameat2(at, a+"/x", at, a+"/y", unix.RENAME_NOREPLACE))
	Stat(t, b+"/y") // cached there
	Must(t, unix.Renameat2(at, a+"/y", at, a+"/z", unix.RENAME_WHITEOUT))
	for _, dir := range []string{a, b} {
		old, moved := Stat(t, dir+"/y"), Stat(t, dir+"/z")
		if old.Mode != unix.S_IFCHR || old.Rdev != 0 || moved.Mode&unix.S_IFMT != unix.S_IFDIR {
			t.Errorf("in %s, the whiteout is %o %x, and the new name has mode %o", dir, old.Mode, old.Rdev, moved.Mode)
		}
	}
}

func checkSpecialFiles(t *testing.T, a, b string) {
	dev := unix.Mkdev(1, 3) // /dev/null
	Must(t, unix.Mknod(a+"/null", unix.S_IFCHR|0o666, int(dev)))
	Must(t, unix.Mknod(a+"/block", unix.S_IFBLK|0o600, int(unix.Mkdev(259, 70000))))
	Must(t, unix.Mkfifo(a+"/fifo", 0o600))
	if st := Stat(t, b+"/null"); st.Mode&unix.S_IFMT != unix.S_IFCHR || st.Rdev != dev {
		t.Errorf("device %o %x", st.Mode, st.Rdev)
	}
	if st := Stat(t, b+"/block"); st.Mode&unix.S_IFMT != unix.S_IFBLK || st.Rdev != unix.Mkdev(259, 70000) {
		t.Errorf("block device %o %x", st.Mode, st.Rdev)
	}
	// Both ends of a FIFO on one machine.
	done := make(chan error, 1)
	go func() { done <- os.WriteFile(a+"/fifo", []byte("through"), 0) }()
	got, err := os.ReadFile(a + "/fifo")
	if err = errors.Join(err, <-done); err != nil || string(got) != "through" {
		t.Errorf("%q through a FIFO, %v", got, err)
	}
	fd, err := unix.Socket(unix.AF_UNIX, unix.SOCK_STREAM|unix.SOCK_CLOEXEC, 0)
	Must(t, err)
	defer unix.Close(fd)
	home, err := os.Getwd()
	Must(t, err)
	Must(t, unix.Fchdir(DirFD(t, a))) // a socket's path is short
	defer os.Chdir(home)
	Must(t, unix.Bind(fd, &unix.SockaddrUnix{Name: "sock"}))
	Must(t, unix.Listen(fd, 1))
	peer, err := unix.Socket(unix.AF_UNIX, unix.SOCK_STREAM|unix.SOCK_CLOEXEC, 0)
	Must(t, err)
	defer unix.Close(peer)
	Must(t, unix.Connect(peer, &unix.SockaddrUnix{Name: "sock"}))
	target := strings.Repeat("t", cfs.MaxSymlink)
	Must(t, os.Symlink(target, a+"/long"))
	if got, err := os.Readlink(b + "/long"); err != nil || got != target {
		t.Errorf("readlink of %d bytes, %v", len(got), err)
	}
}

func checkInotify(t *testing.T, a, _ string) {
	fd, err := unix.InotifyInit1(unix.IN_NONBLOCK | unix.IN_CLOEXEC)
	Must(t, err)
	defer unix.Close(fd)
	_, err = unix.InotifyAddWatch(fd, a, unix.IN_CREATE|unix.IN_CLOSE_WRITE|unix.IN_MOVED_FROM|unix.IN_MOVED_TO|unix.IN_DELETE|unix.IN_ATTRIB)
	Must(t, err)
	Must(t, WriteFile(a+"/f", []byte("x")))
	Must(t, os.Chmod(a+"/f", 0o600))
	Must(t, os.Rename(a+"/f", a+"/g"))
	Must(t, os.Remove(a+"/g"))
	buf := make([]byte, 4096)
	n, err := unix.Read(fd, buf)
	Must(t, err)
	var seen uint32
	for p := buf[:n]; len(p) >= unix.SizeofInotifyEvent; {
		mask, size := uint32(p[4])|uint32(p[5])<<8|uint32(p[6])<<16, int(p[12])|int(p[13])<<8
		seen |= mask
		p = p[unix.SizeofInotifyEvent+size:]
	}
	if want := uint32(unix.IN_CREATE | unix.IN_CLOSE_WRITE | unix.IN_MOVED_FROM | unix.IN_MOVED_TO | unix.IN_DELETE | unix.IN_ATTRIB); seen&want != want {
		t.Errorf("events %#x, want %#x", seen, want)
	}
}

func checkReaddir(t *testing.T, a, b string) {
	const names = 300
	for i := range names {
		Must(t, WriteFile(fmt.Sprintf("%s/n%03d", a, i), nil))
	}
	d := Open(t, a, unix.O_RDONLY|unix.O_DIRECTORY, 0)
	first, err := d.Readdirnames(10)
	Must(t, err)
	// Removing entries during a listing must not hide or repeat the others.
	for i := 50; i < 100; i++ {
		Must(t, os.Remove(fmt.Sprintf("%s/n%03d", a, i)))
	}
	rest, err := d.Readdirnames(-1)
	Must(t, err)
	seen := map[string]int{}
	for _, n := range append(first, rest...) {
		seen[n]++
	}
	for i := range names {
		if n := seen[fmt.Sprintf("n%03d", i)]; n > 1 || n == 0 && (i < 50 || i >= 100) {
			t.Errorf("n%03d was listed %d times", i, n)
		}
	}
	_, err = d.Seek(0, io.SeekStart)
	Must(t, err)
	if again, err := d.Readdirnames(-1); err != nil || len(again) != names-50 {
		t.Errorf("%d names after rewinding, %v", len(again), err)
	}
	if l, err := os.ReadDir(b); err != nil || len(l) != names-50 {
		t.Errorf("the other mount lists %d names, %v", len(l), err)
	}
}
