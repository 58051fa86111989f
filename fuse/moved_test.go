package fuse

import (
	"context"
	"fmt"
	"os"
	"path"
	"runtime"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/cfs"
)

// spool is a mount whose directories another client moves.
type spool struct {
	*testing.T
	m   *memFS
	s   *Server
	dir string
}

func newSpool(t *testing.T, dirs ...string) *spool {
	p := &spool{T: t, m: newMemFS()}
	p.dir, p.s = mounted(t, p.m)
	if !p.s.fs.kernel.CanExpire() {
		t.Skip("needs Linux 6.2")
	}
	runtime.LockOSThread() // The daemon follows each thread's retry.
	t.Cleanup(runtime.UnlockOSThread)
	for _, dir := range append(dirs, "todo", "run", "done") {
		check(t, os.MkdirAll(p.at(dir), 0o755))
	}
	return p
}

func (p *spool) at(name string) string { return p.dir + "/" + name }

// ino resolves a path without the kernel. It returns 0 for an absent one.
func (p *spool) ino(name string) cfs.Ino {
	ino := cfs.RootIno
	for part := range strings.SplitSeq(name, "/") {
		if part != "." {
			a, _ := p.m.Lookup(p.Context(), ino, part)
			ino = a.Ino
		}
	}
	return ino
}

// move renames as another client does.
func (p *spool) move(from, to string, flags uint32) {
	p.Helper()
	a, b := entryKey{p.ino(path.Dir(from)), path.Base(from)}, entryKey{p.ino(path.Dir(to)), path.Base(to)}
	check(p, p.m.Rename(p.Context(), cfs.Cred{}, a.dir, a.name, b.dir, b.name, flags))
	p.s.fs.caches.ForgetEntry(a.dir, a.name)
	p.s.fs.caches.ForgetEntry(b.dir, b.name)
}

// rename renames through the kernel, and checks the result there and in the backend.
func (p *spool) rename(from, to string, flags uint) {
	p.Helper()
	ino := p.ino(from)
	check(p, unix.Renameat2(unix.AT_FDCWD, p.at(from), unix.AT_FDCWD, p.at(to), flags))
	var st unix.Stat_t
	check(p, unix.Stat(p.at(to), &st))
	if p.ino(to) != ino || st.Ino != uint64(ino) {
		p.Errorf("%s is inode %d, and %d in the kernel; want %d", to, p.ino(to), st.Ino, ino)
	}
}

func (p *spool) open(name string) int {
	p.Helper()
	fd, err := unix.Open(p.at(name), unix.O_DIRECTORY|unix.O_CLOEXEC, 0)
	check(p, err)
	p.Cleanup(func() { unix.Close(fd) })
	return fd
}

// wantPath checks where the kernel has an open directory.
func (p *spool) wantPath(fd int, name string) {
	p.Helper()
	if got, err := os.Readlink(fmt.Sprint("/proc/self/fd/", fd)); err != nil || got != p.at(name) {
		p.Errorf("the open directory is at %q, %v; want %s", got, err, name)
	}
}

// mountOn mounts a tmpfs on a directory. The result checks that it is mounted at a path.
func (p *spool) mountOn(name string) func(string) {
	check(p, unix.Mount("tmpfs", p.at(name), "tmpfs", 0, ""))
	check(p, os.WriteFile(p.at(name+"/marker"), nil, 0o644))
	return func(name string) {
		p.Helper()
		check(p, unix.Access(p.at(name+"/marker"), unix.F_OK))
		check(p, unix.Unmount(p.at(name), 0))
	}
}

// forgetPlaces drops what the daemon knows of the kernel's dentries, as a recovery does.
func (p *spool) forgetPlaces() {
	m := &p.s.fs.movedDirs
	m.lock()
	defer m.unlock()
	for range 2 {
		m.places.Rotate()
		m.names.Rotate()
	}
}

// duringRename calls f while another thread is in a rename between two other directories.
func (p *spool) duringRename(f func()) {
	check(p, os.MkdirAll(p.at("x/file"), 0o755))
	check(p, os.MkdirAll(p.at("y"), 0o755))
	x := p.ino("x")
	entered, release, done := make(chan struct{}), make(chan struct{}), make(chan error)
	block := func(_ context.Context, call string, dir cfs.Ino) error {
		if call == "rename" && dir == x {
			close(entered)
			<-release
		}
		return nil
	}
	p.m.before.Store(&block)
	go func() { done <- unix.Rename(p.at("x/file"), p.at("y/file")) }()
	<-entered
	defer func() {
		close(release)
		check(p, <-done)
	}()
	f()
}

// TestMovedDirectories uses directories at the paths to which another client has moved them. Each
// case begins after a move of todo/a to run/a.
func TestMovedDirectories(t *testing.T) {
	for name, use := range map[string]func(p *spool){
		"source":         func(p *spool) { p.rename("run/a", "done/a", 0) },
		"moved back":     func(p *spool) { p.rename("run/a", "todo/a", unix.RENAME_NOREPLACE) },
		"same parent":    func(p *spool) { p.rename("run/a", "run/c", 0); p.rename("run/c", "done/c", 0) },
		"ancestor":       func(p *spool) { p.rename("run/a/sub", "done/sub", 0) },
		"target":         func(p *spool) { p.move("todo/b", "done/b", 0); p.rename("todo/c", "done/b", 0) },
		"both":           func(p *spool) { p.move("todo/b", "done/b", 0); p.rename("run/a", "done/b", 0) },
		"exchange":       func(p *spool) { p.move("todo/b", "done/b", 0); p.rename("run/a", "done/b", unix.RENAME_EXCHANGE) },
		"moved twice":    func(p *spool) { p.move("run/a", "done/a", 0); p.rename("done/a", "run/a", 0) },
		"child":          func(p *spool) { p.move("run/a/sub", "done/sub", 0); p.rename("done/sub", "run/a/sub", 0) },
		"after recovery": func(p *spool) { p.forgetPlaces(); p.rename("run/a", "done/a", 0) },
		"rmdir":          func(p *spool) { p.move("todo/b", "done/b", 0); check(p, unix.Rmdir(p.at("done/b"))) },
		"listed first": func(p *spool) {
			p.duringRename(func() {
				_, err := os.ReadDir(p.at("run"))
				check(p, err)
			})
			p.rename("run/a", "done/a", 0)
		},
		"exchanged by the other client": func(p *spool) {
			p.move("run/a", "todo/b", cfs.RenameExchange)
			p.rename("run/a", "done/b", 0)
			check(p, unix.Mkdir(p.at("run/d"), 0o755))
			p.move("run/d", "todo/c", cfs.RenameExchange)
			p.rename("todo/c", "done/c", 0)
		},
		"by descriptors, in rounds": func(p *spool) {
			run, done := p.open("run"), p.open("done")
			for range 3 {
				check(p, unix.Renameat(run, "a", done, "a"))
				p.move("done/a", "run/a", 0)
			}
		},
		"in use": func(p *spool) {
			fd, mounted := p.open("todo/b"), p.mountOn("todo/c")
			p.move("todo", "done/todo", 0)
			p.rename("done/todo", "run/todo", 0)
			p.wantPath(fd, "run/todo/b")
			mounted("run/todo/c")
		},
		"parent and child swapped": func(p *spool) {
			sub := p.open("run/a/sub")
			p.move("run/a/sub", "done/sub", 0)
			p.move("run/a", "done/sub/a", 0)
			check(p, unix.Mkdirat(sub, "a/new", 0o755))
			p.rename("done/sub/a/new", "run/new", 0)
			p.rename("done/sub/a", "run/a", 0)
		},
		"during another rename": func(p *spool) {
			p.move("todo/b", "done/b", 0)
			p.duringRename(func() {
				check(p, os.WriteFile(p.at("run/a/sub/file"), nil, 0o644))
				check(p, unix.Access(p.at("run/a/sub/file"), unix.F_OK))
				check(p, unix.Rmdir(p.at("done/b")))
			})
			p.rename("run/a/sub/file", "done/file", 0)
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			p := newSpool(t, "todo/a/sub", "todo/b", "todo/c")
			p.move("todo/a", "run/a", 0)
			use(p)
		})
	}
}

// TestStandInsAreCoherent changes a directory through its stand-in and through its own node.
func TestStandInsAreCoherent(t *testing.T) {
	p := newSpool(t, "todo/a")
	own := p.open("todo/a")
	p.move("todo/a", "run/a", 0)
	var standIn int
	p.duringRename(func() { standIn = p.open("run/a") })
	p.wantPath(own, "todo/a")
	for i, fds := range [][2]int{{own, standIn}, {standIn, own}} {
		name, mode := fmt.Sprint(i), uint32(0o700+i)
		wantErrno(t, "before mkdir", unix.Faccessat(fds[0], name, unix.F_OK, 0), unix.ENOENT)
		check(t, unix.Mkdirat(fds[1], name, 0o755))
		check(t, unix.Faccessat(fds[0], name, unix.F_OK, 0))
		var st unix.Stat_t
		check(t, unix.Fstat(fds[0], &st))
		check(t, unix.Fchmod(fds[1], mode))
		if check(t, unix.Fstat(fds[0], &st)); st.Mode&0o777 != mode || st.Ino != uint64(p.ino("run/a")) {
			t.Errorf("inode %d has mode %o, want %o", st.Ino, st.Mode, mode)
		}
	}
}

// An unlink through a stand-in leaves the entry below the directory's own node ID to the daemon.
func TestUnlinkThroughStandIn(t *testing.T) {
	p := newSpool(t, "todo/a/notified", "todo/a/timed-out")
	own := p.open("todo/a")
	p.move("todo/a", "run/a", 0)
	var standIn int
	p.duringRename(func() { standIn = p.open("run/a") })
	for _, name := range []string{"notified", "timed-out"} {
		check(t, unix.Faccessat(own, name, unix.F_OK, 0))
		check(t, unix.Unlinkat(standIn, name, unix.AT_REMOVEDIR))
		wantErrno(t, name, unix.Faccessat(own, name, unix.F_OK, 0), unix.ENOENT)
		p.s.fs.caches.entries.notify.Store(nil)
	}
}

// TestUnmovedDirectoriesStayAttached renames around a mount point while every use is a LOOKUP and
// the daemon does not know the kernel's dentries.
func TestUnmovedDirectoriesStayAttached(t *testing.T) {
	p := newSpool(t, "todo/a", "done/kept/point", "done/kept/other")
	fd, mounted := p.open("done/kept"), p.mountOn("done/kept/point")
	p.m.unleased.Store(true)
	p.s.fs.caches.ForgetAll()
	p.move("todo/a", "run/a", 0)
	p.forgetPlaces()
	wantErrno(t, "rename over it", unix.Rename(p.at("run/a"), p.at("done/kept")), unix.ENOTEMPTY)
	p.wantPath(fd, "done/kept")
	p.forgetPlaces()
	p.rename("run/a", "done/kept/other", 0)
	p.wantPath(fd, "done/kept")
	mounted("done/kept/point")
}

func TestStandInTags(t *testing.T) {
	ino := cfs.MakeIno(1, 0, cfs.MaxInoCounter)
	seen := map[standInTag]bool{}
	for serial := range uint64(1 << 13) {
		tag := newStandInTag(serial)
		if i, got := splitNode(uint64(ino) | uint64(tag)); i != ino || got != tag || seen[tag] {
			t.Fatalf("serial %d: inode %#x, tag %#x", serial, i, got)
		}
		seen[tag] = true
	}
	for _, i := range []cfs.Ino{ino, ino.InSnapshot(cfs.MaxSnapshotSlot)} {
		if got, tag := splitNode(uint64(i)); got != i || tag != 0 {
			t.Errorf("inode %#x is split into %#x and %#x", i, got, tag)
		}
	}
}
