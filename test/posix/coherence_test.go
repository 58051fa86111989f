package posix

import (
	"errors"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/cluster"
	"github.com/claudefs/claudefs/internal/testkit"
	"github.com/claudefs/claudefs/internal/verify/posixcheck"
	"github.com/claudefs/claudefs/test/internal/harness"
)

// actions are what one mount does in a scene.
var actions = []struct {
	name string
	do   func(s harness.SharedDir, m *cluster.Mount) error
}{
	{"create", func(s harness.SharedDir, m *cluster.Mount) error {
		return harness.WithFile(s.Path(m, "new"), os.O_CREATE|os.O_EXCL|os.O_WRONLY, func(*os.File) error { return nil })
	}},
	{"write", func(s harness.SharedDir, m *cluster.Mount) error {
		return harness.WithFile(s.Path(m, "f"), os.O_WRONLY, func(f *os.File) error { _, err := f.WriteAt([]byte("written"), 100); return err })
	}},
	{"write and fsync", func(s harness.SharedDir, m *cluster.Mount) error {
		return harness.WithFile(s.Path(m, "f"), os.O_WRONLY, func(f *os.File) error {
			_, err := f.WriteAt([]byte("synced"), 0)
			return errors.Join(err, f.Sync())
		})
	}},
	{"append", func(s harness.SharedDir, m *cluster.Mount) error {
		return harness.WithFile(s.Path(m, "f"), os.O_WRONLY|os.O_APPEND, func(f *os.File) error { _, err := f.WriteString("appended"); return err })
	}},
	{"rewrite", func(s harness.SharedDir, m *cluster.Mount) error {
		return os.WriteFile(s.Path(m, "f"), posixcheck.Content(9, harness.PageBytes), 0o644)
	}},
	{"truncate", func(s harness.SharedDir, m *cluster.Mount) error { return os.Truncate(s.Path(m, "f"), 100) }},
	{"grow", func(s harness.SharedDir, m *cluster.Mount) error {
		return os.Truncate(s.Path(m, "f"), 2*harness.PageBytes)
	}},
	{"chmod", func(s harness.SharedDir, m *cluster.Mount) error { return os.Chmod(s.Path(m, "f"), 0o600) }},
	{"chmod of the directory", func(s harness.SharedDir, m *cluster.Mount) error { return os.Chmod(s.Path(m, ""), 0o700) }},
	{"chown", func(s harness.SharedDir, m *cluster.Mount) error { return os.Chown(s.Path(m, "f"), 12, 34) }},
	{"utimes", func(s harness.SharedDir, m *cluster.Mount) error {
		return os.Chtimes(s.Path(m, "f"), time.Unix(1, 2), time.Unix(3, 4))
	}},
	{"rename", func(s harness.SharedDir, m *cluster.Mount) error { return os.Rename(s.Path(m, "f"), s.Path(m, "new")) }},
	{"rename over", func(s harness.SharedDir, m *cluster.Mount) error { return os.Rename(s.Path(m, "g"), s.Path(m, "f")) }},
	{"rename into", func(s harness.SharedDir, m *cluster.Mount) error {
		return os.Rename(s.Path(m, "f"), s.Path(m, "d/new"))
	}},
	{"exchange", func(s harness.SharedDir, m *cluster.Mount) error {
		return unix.Renameat2(unix.AT_FDCWD, s.Path(m, "f"), unix.AT_FDCWD, s.Path(m, "d"), unix.RENAME_EXCHANGE)
	}},
	{"unlink", func(s harness.SharedDir, m *cluster.Mount) error { return os.Remove(s.Path(m, "f")) }},
	{"link", func(s harness.SharedDir, m *cluster.Mount) error { return os.Link(s.Path(m, "f"), s.Path(m, "new")) }},
	{"symlink", func(s harness.SharedDir, m *cluster.Mount) error { return os.Symlink("g", s.Path(m, "new")) }},
	{"another link", func(s harness.SharedDir, m *cluster.Mount) error {
		return errors.Join(os.Remove(s.Path(m, "l")), os.Symlink("g", s.Path(m, "l")))
	}},
	{"mkdir", func(s harness.SharedDir, m *cluster.Mount) error { return os.Mkdir(s.Path(m, "new"), 0o755) }},
	{"rmdir", func(s harness.SharedDir, m *cluster.Mount) error { return syscall.Rmdir(s.Path(m, "d")) }},
	{"setxattr", func(s harness.SharedDir, m *cluster.Mount) error {
		return unix.Setxattr(s.Path(m, "f"), "user.kept", []byte("after"), 0)
	}},
	{"new xattr", func(s harness.SharedDir, m *cluster.Mount) error {
		return unix.Setxattr(s.Path(m, "f"), "user.new", []byte("new"), 0)
	}},
	{"removexattr", func(s harness.SharedDir, m *cluster.Mount) error {
		return unix.Removexattr(s.Path(m, "f"), "user.kept")
	}},
	{"setfacl", func(s harness.SharedDir, m *cluster.Mount) error {
		return unix.Setxattr(s.Path(m, "f"), "system.posix_acl_access", harness.ACLFor(77), 0)
	}},
}

// looker is what one mount sees of a scene; it may keep things open between looks.
type looker struct {
	look func() string
	end  func()
}

func simply(look func() string) (looker, error) { return looker{look, func() {}}, nil }

// looks are the ways to look at a scene by a mount.
var looks = []struct {
	name string
	open func(s harness.SharedDir, m *cluster.Mount) (looker, error)
}{
	{"stat", func(s harness.SharedDir, m *cluster.Mount) (looker, error) {
		return simply(func() string {
			return each(s, m, []string{"", "f", "g", "l", "d", "new", "d/new"}, harness.DescribePath)
		})
	}},
	{"absent names", func(s harness.SharedDir, m *cluster.Mount) (looker, error) {
		return simply(func() string {
			return each(s, m, []string{"new", "d/new", "f", "d"}, func(p string) string { return fmt.Sprint(unix.Access(p, unix.F_OK)) })
		})
	}},
	{"open and read", func(s harness.SharedDir, m *cluster.Mount) (looker, error) {
		return simply(func() string { return each(s, m, []string{"f", "new", "l"}, readText) })
	}},
	{"readdir", func(s harness.SharedDir, m *cluster.Mount) (looker, error) {
		return simply(func() string { return each(s, m, []string{"", "d"}, harness.DescribeDir) })
	}},
	{"readlink", func(s harness.SharedDir, m *cluster.Mount) (looker, error) {
		return simply(func() string {
			return each(s, m, []string{"l", "new"}, func(p string) string { to, err := os.Readlink(p); return fmt.Sprint(to, harness.StripPath(err)) })
		})
	}},
	{"getxattr", func(s harness.SharedDir, m *cluster.Mount) (looker, error) {
		return simply(func() string { return each(s, m, []string{"f", "g"}, xattrText) })
	}},
	{"held open", holdOpen},
	{"mapped", holdMapped},
}

// each is a view of several names.
func each(s harness.SharedDir, m *cluster.Mount, names []string, view func(path string) string) string {
	var b strings.Builder
	for _, name := range names {
		fmt.Fprintf(&b, "%q: %s\n", name, view(s.Path(m, name)))
	}
	return b.String()
}

func readText(path string) string {
	b, err := os.ReadFile(path)
	return fmt.Sprintf("%d bytes %x %v", len(b), b, harness.StripPath(err))
}

func xattrText(path string) string {
	var b strings.Builder
	for _, name := range []string{"user.kept", "user.new", "system.posix_acl_access"} {
		v := make([]byte, 256)
		n, err := unix.Getxattr(path, name, v)
		fmt.Fprintf(&b, "%s=%x %v ", name, v[:max(n, 0)], err)
	}
	return b.String()
}

// holdOpen keeps f open and looks at it by the descriptor.
func holdOpen(s harness.SharedDir, m *cluster.Mount) (looker, error) {
	f, err := os.Open(s.Path(m, "f"))
	return looker{func() string {
		var st unix.Stat_t
		b := make([]byte, 3*harness.PageBytes)
		n, err := unix.Pread(int(f.Fd()), b, 0)
		if err == nil {
			err = unix.Fstat(int(f.Fd()), &st)
		}
		return fmt.Sprintf("%x %v %s", b[:max(n, 0)], err, harness.DescribeStat(&st))
	}, func() { f.Close() }}, err
}

// holdMapped looks at the first page of f through a mapping.
func holdMapped(s harness.SharedDir, m *cluster.Mount) (looker, error) {
	var mem []byte
	err := harness.WithFile(s.Path(m, "f"), os.O_RDONLY, func(f *os.File) (err error) {
		mem, err = unix.Mmap(int(f.Fd()), 0, harness.PageBytes, unix.PROT_READ, unix.MAP_SHARED)
		return err
	})
	return looker{func() string { return fmt.Sprintf("%x", mem) }, func() { unix.Munmap(mem) }}, err
}

// coherenceFlag has every pair tested in all casts: otherwise those take turns from pair to pair.
var coherenceFlag = flag.Bool("coherence.all", false, "test every pair of a change and a look with the mounts in all roles")

// TestMountsAreCoherent: what a program on one mount has done, when its call has returned, a program on the other
// sees at once, whatever that one had in its kernel's caches, and whoever made what is looked at.
func TestMountsAreCoherent(t *testing.T) {
	testkit.Long(t)
	c := harness.Start(t, nil)
	a, b := harness.TwoMounts(t, c)
	casts := []struct{ changer, looker, maker *cluster.Mount }{{a, b, a}, {a, b, b}, {b, a, b}, {b, a, a}}
	for i, look := range looks {
		t.Run(look.name, func(t *testing.T) {
			for j, action := range actions {
				t.Run(action.name, func(t *testing.T) {
					chosen := casts
					if !*coherenceFlag {
						chosen = casts[(i+j)%len(casts):][:1]
					}
					for k, by := range chosen {
						coherent(t, harness.SharedDir{Name: fmt.Sprintf("scene-%d-%d-%d", i, j, k)}, by.changer, by.looker, by.maker, look.open, action.do)
					}
				})
			}
		})
	}
}

// coherent has a change a scene that b has looked at, and that one of them made. What b made it owns.
func coherent(t *testing.T, s harness.SharedDir, a, b, maker *cluster.Mount, open func(harness.SharedDir, *cluster.Mount) (looker, error), do func(harness.SharedDir, *cluster.Mount) error) {
	t.Helper()
	other := b
	if maker == b {
		other = nil
	}
	if err := s.Create(maker, other); err != nil {
		t.Fatal(err)
	}
	atB, err := open(s, b)
	if err != nil {
		t.Fatal(err)
	}
	defer atB.end()
	atB.look()
	before := atB.look()
	atA, err := open(s, a)
	if err != nil {
		t.Fatal(err)
	}
	defer atA.end()
	if err := do(s, a); err != nil {
		t.Fatal(err)
	}
	got := atB.look()
	want := atA.look()
	if got == want {
		return
	}
	at := 0
	for at < min(len(got), len(want)) && got[at] == want[at] {
		at++
	}
	at = max(0, at-40)
	t.Errorf("made by %s, %s sees (as before: %v)\n...%.400s\nand not\n...%.400s", maker.Name, b.Name, got == before, got[at:], want[at:])
}

// TestStatsAreTheKernels: what nobody changes the kernel answers by itself, names and attributes.
func TestStatsAreTheKernels(t *testing.T) {
	c := harness.Start(t, nil)
	m := harness.Mount(t, c, "a")
	s := harness.SharedDir{Name: "scene"}
	if err := s.Create(m, nil); err != nil {
		t.Fatal(err)
	}
	native := filepath.Join(t.TempDir(), "f")
	if err := os.WriteFile(native, nil, 0o644); err != nil {
		t.Fatal(err)
	}
	const stats = 20000
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	cpu := func() time.Duration { // of this thread: others use the machine too
		var ts unix.Timespec
		if err := unix.ClockGettime(unix.CLOCK_THREAD_CPUTIME_ID, &ts); err != nil {
			t.Fatal(err)
		}
		return time.Duration(ts.Nano())
	}
	rate := func(path string) float64 {
		begun := cpu()
		for range stats {
			var st unix.Stat_t
			if err := unix.Stat(path, &st); err != nil {
				t.Fatal(err)
			}
		}
		return stats / (cpu() - begun).Seconds()
	}
	requests := func() float64 { return harness.Counters(t, m)["claudefs_fuse_requests_total"] }
	rate(s.Path(m, "f"))
	for range 3 {
		before, begun := requests(), time.Now()
		here, there := rate(s.Path(m, "f")), rate(native)
		asked := requests() - before
		t.Logf("%.0f stats a second of its thread, %.2f of those of a local file; %.0f requests in %v", here, here/there, asked, time.Since(begun))
		if asked > stats/20 {
			t.Errorf("the daemon was asked %.0f times for %d stats", asked, stats)
		}
	}
}
