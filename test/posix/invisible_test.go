package posix

import (
	bin "encoding/binary"
	"errors"
	"fmt"
	"io"
	"os"
	"sync"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/internal/testkit"
	"github.com/claudefs/claudefs/internal/verify/posixcheck"
	"github.com/claudefs/claudefs/test/internal/harness"
)

// TestDentriesSurviveOtherMounts holds dentries through an overlayfs, a mount and a descriptor,
// while another mount changes their directories and the leader changes.
func TestDentriesSurviveOtherMounts(t *testing.T) {
	if harness.InIdleChild(t) {
		return
	}
	c := harness.Start(t, nil)
	a, b := harness.TwoMounts(t, c)
	local := t.TempDir()
	for _, dir := range []string{b.Point + "/image/lib", b.Point + "/point", local + "/upper", local + "/work", local + "/merged"} {
		must(t, os.MkdirAll(dir, 0o755))
	}
	must(t, posixcheck.WriteFile(b.Point+"/image/lib/file", []byte("lower")))
	layers := fmt.Sprintf("lowerdir=%s/image,upperdir=%s/upper,workdir=%[2]s/work", a.Point, local)
	must(t, unix.Mount("overlay", local+"/merged", "overlay", 0, layers))
	defer func() { must(t, unix.Unmount(local+"/merged", 0)) }()
	must(t, unix.Mount("tmpfs", a.Point+"/point", "tmpfs", 0, ""))
	defer func() { must(t, unix.Unmount(a.Point+"/point", 0)) }()
	must(t, posixcheck.WriteFile(a.Point+"/point/file", []byte("below")))
	held := posixcheck.Open(t, a.Point+"/image/lib", os.O_RDONLY, 0)
	intact := func(when string) {
		t.Helper()
		_, err := os.ReadDir(a.Point) // takes the lease that the next create recalls
		must(t, err)
		posixcheck.SameBytes(t, when, local+"/merged/lib/file", []byte("lower"))
		posixcheck.SameBytes(t, when, a.Point+"/point/file", []byte("below"))
		posixcheck.SameBytes(t, when, a.Point+"/image/lib/file", []byte("lower"))
		if path, err := os.Readlink(fmt.Sprint("/proc/self/fd/", held.Fd())); err != nil || path != held.Name() {
			t.Errorf("%s: the descriptor's path is %q, %v", when, path, err)
		}
	}
	intact("at first")
	must(t, posixcheck.WriteFile(b.Point+"/unrelated", nil))
	intact("after a create")
	leader, err := c.WaitLeader(t.Context())
	must(t, err)
	must(t, c.Kill(leader))
	must(t, posixcheck.WriteFile(b.Point+"/later", nil))
	intact("after a change of leader")
}

// TestSpoolOfDirectories moves directories through a spool on two mounts. Each thread's renames
// also keep the kernel from moving the other threads' dentries.
func TestSpoolOfDirectories(t *testing.T) {
	testkit.Slow(t)
	if harness.InIdleChild(t) {
		return
	}
	a, b := harness.TwoMounts(t, harness.Start(t, nil))
	for _, dir := range []string{"/todo", "/run", "/done"} {
		must(t, os.Mkdir(a.Point+dir, 0o755))
	}
	var wg sync.WaitGroup
	for worker := range 3 {
		wg.Go(func() {
			for i := range 4 {
				at := func(point, dir string) string { return fmt.Sprintf("%s/%s/%d-%d", point, dir, worker, i) }
				err := errors.Join(os.Mkdir(at(a.Point, "todo"), 0o755), unix.Rename(at(b.Point, "todo"), at(b.Point, "run")))
				if i%2 == 0 {
					err = errors.Join(err, os.WriteFile(at(a.Point, "run")+"/result", nil, 0o644))
				}
				err = errors.Join(err, unix.Rename(at(a.Point, "run"), at(a.Point, "done")), unix.Rename(at(b.Point, "done"), at(b.Point, "todo")))
				if err != nil {
					t.Errorf("job %d-%d: %v", worker, i, err)
				}
			}
		})
	}
	wg.Wait()
}

// TestOpenRaces opens names that other mounts replace and remove all the time.
func TestOpenRaces(t *testing.T) {
	testkit.Long(t)
	testkit.Exhaustive(t)
	const rounds = 150
	c := harness.Start(t, nil)
	a, b := harness.TwoMounts(t, c)
	points := []string{a.Point, b.Point, harness.Mount(t, c, "c").Point}
	replace := func(point, tmp string) error {
		if err := os.WriteFile(point+"/"+tmp, []byte("whole"), 0o644); err != nil {
			return err
		}
		return unix.Rename(point+"/"+tmp, point+"/state")
	}
	must(t, replace(a.Point, "tmp"))
	var wg sync.WaitGroup
	repeat := func(what string, step func() error) {
		wg.Go(func() {
			for range rounds {
				if err := step(); err != nil {
					t.Errorf("%s: %v", what, err)
					return
				}
			}
		})
	}
	for i, point := range points {
		repeat("replace", func() error { return replace(point, fmt.Sprint("tmp", i)) })
		repeat("stat", func() error { _, err := os.Stat(point + "/state"); return err })
		repeat("read", func() error {
			text, err := os.ReadFile(point + "/state")
			if err == nil && string(text) != "whole" {
				return fmt.Errorf("got %q", text)
			}
			return err
		})
	}
	wg.Wait()
	for _, point := range points {
		repeat("lock file", func() error {
			if err := os.WriteFile(point+"/lock", nil, 0o644); err != nil {
				return err
			}
			if err := unix.Unlink(point + "/lock"); err != unix.ENOENT {
				return err
			}
			return nil
		})
	}
	wg.Wait()
}

// getdents reads one buffer of a directory from a cookie. It returns the names and the last cookie.
func getdents(t *testing.T, dir *os.File, cookie int64) (names []string, last int64) {
	t.Helper()
	_, err := unix.Seek(int(dir.Fd()), cookie, io.SeekStart)
	must(t, err)
	buf := make([]byte, 4096)
	n, err := unix.Getdents(int(dir.Fd()), buf)
	must(t, err)
	for rest := buf[:n]; len(rest) > 0; rest = rest[bin.NativeEndian.Uint16(rest[16:]):] {
		last = int64(bin.NativeEndian.Uint64(rest[8:])) // d_off of struct linux_dirent64
	}
	_, _, names = unix.ParseDirent(buf[:n], -1, nil)
	return names, last
}

// TestListingResumesAnywhere continues one listing in an old stream, in new ones on both mounts,
// and after a restart of everything. The names that it has returned are removed as it goes.
func TestListingResumesAnywhere(t *testing.T) {
	if harness.InChild(t) {
		return
	}
	const files = 2500
	c := harness.Start(t, nil)
	a, b := harness.TwoMounts(t, c)
	must(t, os.Mkdir(a.Point+"/dir", 0o755))
	for i := range files {
		must(t, os.WriteFile(fmt.Sprintf("%s/dir/f%05d", a.Point, i), nil, 0o644))
	}
	for _, point := range []string{a.Point, b.Point} { // fill the kernel's and the client's caches
		_, err := os.ReadDir(point + "/dir")
		must(t, err)
	}
	seen := map[string]int{}
	old := posixcheck.Open(t, b.Point+"/dir", os.O_RDONLY, 0)
	var cookie int64
	for step := 0; ; step++ {
		if step == 10 {
			must(t, old.Close())
			must(t, a.Unmount(t.Context()))
			for node := 1; node <= c.Nodes(); node++ {
				must(t, c.Terminate(node))
			}
			must(t, c.StartAll(t.Context()))
			a = harness.Mount(t, c, "restarted")
			harness.Remount(t, b)
			old = posixcheck.Open(t, b.Point+"/dir", os.O_RDONLY, 0)
		}
		dir := old
		if step%3 > 0 {
			dir = posixcheck.Open(t, []string{a.Point, b.Point}[step%2]+"/dir", os.O_RDONLY, 0)
		}
		var names []string
		if names, cookie = getdents(t, dir, cookie); dir != old {
			must(t, dir.Close())
		}
		if len(names) == 0 {
			break
		}
		for _, name := range names {
			seen[name]++
		}
		for _, name := range []string{names[0], names[len(names)-1]}[:min(2, len(names))] {
			must(t, os.Remove(a.Point+"/dir/"+name))
		}
		must(t, os.WriteFile(fmt.Sprint(a.Point, "/dir/new", step), nil, 0o644))
	}
	for i := range files {
		if name := fmt.Sprintf("f%05d", i); seen[name] != 1 {
			t.Fatalf("%s was listed %d times", name, seen[name])
		}
	}
}
