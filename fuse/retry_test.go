package fuse

import (
	"context"
	"os"
	"os/exec"
	"runtime"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/cfs"
)

// rival plays another client that changes one name at the worst moments.
type rival struct {
	t    *testing.T
	m    *memFS
	busy atomic.Bool
}

// before makes the rival run change before each of the named backend calls.
func (r *rival) before(calls string, change func(call string)) {
	hook := func(_ context.Context, call string, _ cfs.Ino) error {
		if strings.Contains(calls, call) && r.busy.CompareAndSwap(false, true) {
			defer r.busy.Store(false)
			change(call)
		}
		return nil
	}
	r.m.before.Store(&hook)
}

func (r *rival) replace(mode uint32, cred cfs.Cred) {
	r.remove()
	if _, err := r.m.Create(context.Background(), cred, cfs.RootIno, "name", mode, 0, "target", true); err != nil {
		r.t.Error(err)
	}
}

func (r *rival) remove() {
	if r.m.Unlink(context.Background(), cfs.Cred{}, cfs.RootIno, "name") != nil {
		_ = r.m.Rmdir(context.Background(), cfs.Cred{}, cfs.RootIno, "name") // It may be absent.
	}
}

func newRival(t *testing.T) (*rival, string) {
	m := newMemFS()
	m.ttl = 0
	dir, _ := mounted(t, m)
	check(t, os.Chmod(dir, 0o777))
	return &rival{t: t, m: m}, dir + "/name"
}

// TestPathsNeverGoStale replaces an inode whenever the kernel asks for its attributes or target.
func TestPathsNeverGoStale(t *testing.T) {
	open := func(path string) error {
		fd, err := unix.Open(path, unix.O_RDONLY, 0)
		if err == nil {
			err = unix.Close(fd)
		}
		return err
	}
	stat := func(path string) error { return unix.Lstat(path, new(unix.Stat_t)) }
	readlink := func(path string) error { _, err := os.Readlink(path); return err }
	for name, c := range map[string]struct {
		mode uint32
		call func(path string) error
		want error
	}{
		"open":              {cfs.ModeRegular | 0o644, open, nil},
		"stat":              {cfs.ModeRegular | 0o644, stat, nil},
		"chmod":             {cfs.ModeRegular | 0o644, func(path string) error { return unix.Chmod(path, 0o600) }, nil},
		"readlink":          {cfs.ModeSymlink | 0o777, readlink, nil},
		"removed directory": {cfs.ModeDir | 0o755, open, unix.ENOENT},
	} {
		t.Run(name, func(t *testing.T) {
			r, path := newRival(t)
			r.replace(c.mode, cfs.Cred{})
			r.before("getattr setattr readlink", func(string) { r.replace(c.mode, cfs.Cred{}) })
			if err := c.call(path); err != c.want {
				t.Errorf("got %v, want %v", err, c.want)
			}
		})
	}
}

// TestCreateLosesEveryRace opens a file with O_CREAT that is absent for each of the kernel's
// lookups, and present for each create.
func TestCreateLosesEveryRace(t *testing.T) {
	const user, group = 1000, 2000
	for name, c := range map[string]struct {
		owner   cfs.Cred
		mode    uint32
		allowed bool
	}{
		"own file":            {cfs.Cred{UID: user}, 0o600, true},
		"supplementary group": {cfs.Cred{GID: group}, 0o660, true},
		"read-only":           {cfs.Cred{}, 0o644, false},
	} {
		t.Run(name, func(t *testing.T) {
			r, path := newRival(t)
			creates := 0
			r.before("lookup create", func(call string) {
				if call == "create" {
					creates++
					r.replace(cfs.ModeRegular|c.mode, c.owner)
				} else if creates < 2 {
					r.remove()
				}
			})
			sh := exec.Command("sh", "-c", `echo text > "$0"`, path)
			sh.SysProcAttr = &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: user, Gid: user, Groups: []uint32{group}}}
			out, err := sh.CombinedOutput()
			r.m.before.Store(nil)
			text, _ := os.ReadFile(path)
			if c.allowed && (err != nil || string(text) != "text\n") || !c.allowed && (!strings.Contains(string(out), "denied") || len(text) != len("target")) {
				t.Errorf("the shell: %v, %s; the file has %q", err, out, text)
			}
		})
	}
}

// TestPathsInARemovedDirectory uses a directory, like a working directory, after another client has
// removed it.
func TestPathsInARemovedDirectory(t *testing.T) {
	r, path := newRival(t)
	r.replace(cfs.ModeDir|0o755, cfs.Cred{})
	dir, err := os.Open(path)
	check(t, err)
	defer dir.Close()
	r.remove()
	fd := int(dir.Fd())
	_, err = unix.Openat(fd, "x", unix.O_RDWR|unix.O_CREAT, 0o644)
	wantErrno(t, "open", err, unix.ENOENT)
	wantErrno(t, "stat", unix.Fstatat(fd, "x", new(unix.Stat_t), 0), unix.ENOENT)
	wantErrno(t, "unlink", unix.Unlinkat(fd, "x", 0), unix.ENOENT)
	wantErrno(t, "mkdir", unix.Mkdirat(fd, "x", 0o755), unix.ENOENT)
}

func TestCreateLosesRacesForSeveralNames(t *testing.T) {
	r, dir := newRival(t)
	check(t, os.Mkdir(dir, 0o777))
	var st unix.Stat_t
	check(t, unix.Stat(dir, &st))
	runtime.LockOSThread() // The daemon tracks retries by thread.
	defer runtime.UnlockOSThread()
	for _, name := range []string{"lock", "log", "settings"} {
		r.before("create", func(string) {
			if _, err := r.m.Create(t.Context(), cfs.Cred{}, cfs.Ino(st.Ino), name, cfs.ModeRegular|0o666, 0, "", true); err != nil {
				t.Error(err)
			}
		})
		fd, err := unix.Open(dir+"/"+name, unix.O_WRONLY|unix.O_CREAT, 0o666)
		if err != nil {
			t.Fatalf("open %s: %v", name, err)
		}
		check(t, unix.Close(fd))
	}
}
