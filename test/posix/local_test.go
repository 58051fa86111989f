package posix

import (
	"errors"
	"flag"
	"fmt"
	"hash/crc32"
	"io/fs"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/testkit"
	"github.com/claudefs/claudefs/internal/verify/posixcheck"
	"github.com/claudefs/claudefs/test/internal/harness"
)

var localFlag = flag.Int("local.calls", 2000, "how many system calls are held against a local file system's answers")

const (
	// localRound is how many calls go to one tree: a new one is all in its maker's memory, which is to be tried too.
	localRound = 400
	// localSpell is how many calls go to one mount of several, on average.
	localSpell = 30
	// localSetTimes bounds the times that calls set, in seconds: later ones are a clock's.
	localSetTimes = 1000
	localUser     = 1234
	localFileMost = 1 << 20
)

// callArgs are what a call may use: two paths, two descriptors (-1: closed), and dice that fall alike on both sides.
type callArgs struct {
	path, other string
	fd, otherFD *int
	modes       uint32 // the bits that a mode may have
	*rand.Rand
}

func (a callArgs) mode() uint32 {
	return a.modes & harness.OneOf[uint32](a.Rand, 0o777, 0o777, 0o755, 0o666, 0o640, 0o1777, 0o2777, 0o6777)
}
func (a callArgs) size() int64   { return a.Int64N(harness.OneOf[int64](a.Rand, 10, 5000, 200_000)) }
func (a callArgs) data() []byte  { return posixcheck.Content(a.Uint64(), int(a.size())) }
func (a callArgs) owner() int    { return harness.OneOf(a.Rand, 0, localUser) }
func (a callArgs) xattr() string { return harness.OneOf(a.Rand, "user.a", "user.b") }

func (a callArgs) open(path string, flags int) (err error) {
	if err = closeFD(a.fd); err == nil {
		*a.fd, err = unix.Open(path, flags|unix.O_CLOEXEC, a.mode())
	}
	return err
}

func closeFD(fd *int) (err error) {
	if *fd >= 0 {
		err, *fd = unix.Close(*fd), -1
	}
	return err
}

func fdPath(fd int) string { return fmt.Sprint("/proc/self/fd/", fd) }

// localCalls return what must be the same on any file system.
var localCalls = map[string]func(a callArgs) any{
	"mkdir": func(a callArgs) any { return unix.Mkdir(a.path, a.mode()) },
	"rmdir": func(a callArgs) any { return unix.Rmdir(a.path) },
	"mknod": func(a callArgs) any {
		return unix.Mknod(a.path, harness.OneOf[uint32](a.Rand, unix.S_IFREG, unix.S_IFSOCK)|a.mode(), 0)
	},
	"symlink": func(a callArgs) any { return unix.Symlink(filepath.Base(a.other), a.path) },
	"link":    func(a callArgs) any { return unix.Link(a.path, a.other) },
	"unlink":  func(a callArgs) any { return unix.Unlink(a.path) },
	"rename": func(a callArgs) any {
		return unix.Renameat2(0, a.path, 0, a.other, harness.OneOf[uint](a.Rand, 0, 0, unix.RENAME_NOREPLACE, unix.RENAME_EXCHANGE))
	},
	"chmod":    func(a callArgs) any { return unix.Chmod(a.path, a.mode()) },
	"chown":    func(a callArgs) any { return unix.Lchown(a.path, harness.OneOf(a.Rand, -1, a.owner()), a.owner()) },
	"truncate": func(a callArgs) any { return unix.Truncate(a.path, a.size()) },
	"utimes": func(a callArgs) any {
		return unix.UtimesNano(a.path, []unix.Timespec{{}, unix.NsecToTimespec(a.Int64N(localSetTimes * 1e9))})
	},
	"setxattr": func(a callArgs) any {
		return unix.Setxattr(a.path, a.xattr(), posixcheck.Content(a.Uint64(), a.IntN(4)), a.IntN(3))
	},
	"removexattr": func(a callArgs) any { return unix.Removexattr(a.path, a.xattr()) },
	"setfacl": func(a callArgs) any {
		acl := posixcheck.ACLBytes([3]uint32{1, 7}, [3]uint32{2, a.Uint32N(8), localUser}, [3]uint32{4, 5}, [3]uint32{16, 7}, [3]uint32{32, a.Uint32N(8)})
		return unix.Setxattr(a.path, harness.OneOf(a.Rand, cfs.XattrACLAccess, cfs.XattrACLDefault), acl, 0)
	},
	"write file": func(a callArgs) any { return harness.StripPath(os.WriteFile(a.path, a.data(), 0o666)) },
	"stat":       func(a callArgs) any { return attrsAt(unix.AT_FDCWD, a.path) },
	"xattrs":     func(a callArgs) any { return harness.DescribeXattrs(a.path) },
	"read file":  func(a callArgs) any { return harness.DescribeContent(a.path) },
	"list":       func(a callArgs) any { return harness.DescribeDir(filepath.Dir(a.path)) },

	"open": func(a callArgs) any {
		// O_CREAT refuses a directory: a removed one that is open differs, as docs/reference/posix.md says.
		return a.open(a.path, unix.O_CREAT|harness.OneOf(a.Rand, unix.O_RDONLY, unix.O_RDWR, unix.O_RDWR|unix.O_TRUNC, unix.O_RDWR|unix.O_EXCL, unix.O_RDWR|unix.O_APPEND, unix.O_RDWR|unix.O_DSYNC))
	},
	"tmpfile": func(a callArgs) any { return a.open(filepath.Dir(a.path), unix.O_TMPFILE|unix.O_RDWR) },
	"close":   func(a callArgs) any { return closeFD(a.fd) },
	"flink":   func(a callArgs) any { return unix.Linkat(0, fdPath(*a.fd), 0, a.path, unix.AT_SYMLINK_FOLLOW) },
	"write":   func(a callArgs) any { return fmt.Sprint(unix.Write(*a.fd, a.data())) },
	"pwrite":  func(a callArgs) any { return fmt.Sprint(unix.Pwrite(*a.fd, a.data(), a.size())) },
	"pread": func(a callArgs) any {
		p := make([]byte, localFileMost)
		n, err := unix.Pread(*a.fd, p, a.size())
		return fmt.Sprint(n, crc32.ChecksumIEEE(p[:max(n, 0)]), err)
	},
	"copy": func(a callArgs) any {
		from, to := a.size(), a.size()
		return fmt.Sprint(unix.CopyFileRange(*a.otherFD, &from, *a.fd, &to, int(a.size()), 0))
	},
	"fallocate": func(a callArgs) any {
		return unix.Fallocate(*a.fd, harness.OneOf[uint32](a.Rand, 0, unix.FALLOC_FL_ZERO_RANGE), a.size(), a.size())
	},
	"store": func(a callArgs) any {
		var st unix.Stat_t
		if err := unix.Fstat(*a.fd, &st); err != nil {
			return err
		}
		mem, err := unix.Mmap(*a.fd, 0, int(st.Size), unix.PROT_READ|unix.PROT_WRITE, unix.MAP_SHARED)
		if err != nil {
			return err
		}
		before := crc32.ChecksumIEEE(mem)
		copy(mem[a.IntN(len(mem)):], append(a.data(), "stored"...))
		return fmt.Sprint(before, unix.Munmap(mem), unix.Fsync(*a.fd)) // by then its time is set
	},
	"ftruncate": func(a callArgs) any { return unix.Ftruncate(*a.fd, a.size()) },
	"fchmod":    func(a callArgs) any { return unix.Fchmod(*a.fd, a.mode()) },
	"fsync":     func(a callArgs) any { return unix.Fsync(*a.fd) },
	"fstat":     func(a callArgs) any { return attrsAt(*a.fd, "") },
	"reopen":    func(a callArgs) any { return harness.DescribeContent(fdPath(*a.fd)) },
}

// attrsAt are the attributes that do not depend on the file system or the clock.
func attrsAt(fd int, path string) string {
	var st unix.Stat_t
	if err := unix.Fstatat(fd, path, &st, unix.AT_SYMLINK_NOFOLLOW|unix.AT_EMPTY_PATH); err != nil {
		return err.Error()
	}
	if st.Mode&unix.S_IFMT == unix.S_IFDIR {
		st.Size = 0
	}
	if st.Mtim.Sec > localSetTimes {
		st.Mtim = unix.Timespec{}
	}
	st.Ino, st.Ctim = 0, unix.Timespec{}
	return harness.DescribeStat(&st)
}

// treeOf is a line for everything below root.
func treeOf(root string) (lines []string) {
	filepath.WalkDir(root, func(path string, _ fs.DirEntry, err error) error {
		target, _ := os.Readlink(path)
		lines = append(lines, fmt.Sprintln(path[len(root):], attrsAt(unix.AT_FDCWD, path), harness.DescribeXattrs(path), harness.DescribeContent(path), target, harness.StripPath(err)))
		return nil
	})
	return lines
}

// somePath is one below root, of which the directory is there.
func somePath(root string, rng *rand.Rand) (rel string) {
	for {
		rel += harness.OneOf(rng, "/a", "/b", "/c", "/d", "/e")
		if info, err := os.Lstat(root + rel); err != nil || !info.IsDir() || rng.IntN(3) == 0 {
			return rel
		}
	}
}

// localTree does one round in a new directory on the disk, and in one that several mounts have.
// It records the attributes that the mounts show in seen.
func localTree(t *testing.T, rng *rand.Rand, modes uint32, disk string, mounted []string, seen *attrHistory) {
	names := slices.Sorted(maps.Keys(localCalls))
	roots, fds := [2]string{disk, mounted[0]}, [2][3]int{{-1, -1, -1}, {-1, -1, -1}}
	for _, root := range roots {
		must(t, errors.Join(os.Mkdir(root, 0), os.Chmod(root, 0o777)))
	}
	closeAll := func() {
		for i := range fds[0] {
			must(t, errors.Join(closeFD(&fds[0][i]), closeFD(&fds[1][i])))
		}
	}
	defer closeAll()
	var log strings.Builder
	for range localRound {
		if len(mounted) > 1 && rng.IntN(localSpell) == 0 {
			closeAll()
			roots[1] = harness.OneOf(rng, mounted...)
			fmt.Fprintln(&log, "all closed; on with", roots[1])
		}
		name, user, dice := harness.OneOf(rng, names...), harness.OneOf(rng, 0, 0, localUser), rng.Uint64()
		path, other, fd, otherFD := somePath(disk, rng), somePath(disk, rng), rng.IntN(len(fds[0])), rng.IntN(len(fds[0]))
		touched := func() []inodeAttrs { return attrsAround(roots[1]+path, roots[1]+other, fds[1][fd]) }
		before := touched()
		if err := seen.check(before); err != nil {
			t.Fatalf("%sand then: %v", &log, err)
		}
		var got [2]string
		posixcheck.AsUser(t, user, func() error {
			for i, root := range roots {
				got[i] = fmt.Sprint(localCalls[name](callArgs{root + path, root + other, &fds[i][fd], &fds[i][otherFD], modes, harness.NewRand(dice, 0)}))
			}
			return nil
		})
		fmt.Fprintf(&log, "user %d: %s (%s %s, #%d #%d): %s\n", user, name, path, other, fd, otherFD, got[0])
		if got[0] != got[1] {
			t.Fatalf("on the disk:\n%sbut in the mount: %s", &log, got[1])
		}
		if err := seen.called(name, before, touched()); err != nil {
			t.Fatalf("%sand then: %v", &log, err)
		}
	}
	closeAll()
	want := treeOf(disk)
	for _, root := range mounted {
		if err := seen.checkTree(root); err != nil {
			t.Fatalf("%sand then in %s: %v", &log, root, err)
		}
		if got := treeOf(root); !slices.Equal(got, want) {
			t.Fatalf("%sleaves on the disk\n%s\nbut in %s\n%s", &log, want, root, got)
		}
	}
}

// ext4Dir returns a new directory on ext4 that every user may search, or skips the test.
func ext4Dir(t *testing.T) string {
	t.Helper()
	dir := harness.TempDir(t)
	var st unix.Statfs_t
	if must(t, unix.Statfs(dir, &st)); st.Type != unix.EXT4_SUPER_MAGIC {
		t.Skipf("%s is not on ext4, and file systems differ where POSIX lets them", dir)
	}
	must(t, os.Chmod(dir, 0o755))
	return dir
}

// TestLikeALocalDisk makes the same random system calls, as root and as a user, on ext4 and in mounts: all answers are the same.
// The attributes that stat shows after a call stay until another call changes the inode.
func TestLikeALocalDisk(t *testing.T) {
	testkit.Long(t)
	c := harness.Start(t, nil)
	disk := ext4Dir(t)
	a, b := harness.TwoMounts(t, c)
	for name, points := range map[string][]string{"one mount": {a.Point}, "two mounts": {b.Point, a.Point}, "passthrough": {b.Point}} {
		t.Run(name, func(t *testing.T) {
			modes, seen := uint32(0o7777), newAttrHistory()
			if name == "passthrough" { // there root's writes take privileges away too
				points, modes = append([]string{harness.PassthroughMount(t, c, "c").Point}, points...), 0o1777
				seen.ignoreBlocks = true // the local disk and the cluster round holes differently
			}
			seed := harness.NewSeed(t)
			for round := range uint64(max(1, *localFlag/localRound)) {
				t.Run(fmt.Sprint(round), func(t *testing.T) {
					var roots []string
					for _, dir := range append([]string{disk}, points...) {
						roots = append(roots, fmt.Sprint(fdPath(posixcheck.DirFD(t, dir)), "/", name, round))
					}
					localTree(t, harness.NewRand(seed, round), modes, roots[0], roots[1:], seen)
				})
			}
			harness.Remount(t, a)
			must(t, seen.checkTree(a.Point))
		})
	}
}
