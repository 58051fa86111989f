package posix

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/internal/testkit"
	"github.com/claudefs/claudefs/internal/verify/posixcheck"
	"github.com/claudefs/claudefs/test/internal/harness"
)

// inodeAttrs are the attributes that only a call on the inode may change. The atime is not among
// them, because reads set it lazily.
type inodeAttrs struct {
	Ino, Size, Blocks     uint64
	Mode, Nlink, UID, GID uint32
	Mtime, Ctime, Btime   int64
}

// appendAttrs appends the result of statx(2), if it succeeds.
func appendAttrs(all []inodeAttrs, fd int, path string, flags int) []inodeAttrs {
	var st unix.Statx_t
	if unix.Statx(fd, path, flags, unix.STATX_BASIC_STATS|unix.STATX_BTIME, &st) != nil {
		return all
	}
	ns := func(t unix.StatxTimestamp) int64 { return t.Sec*1e9 + int64(t.Nsec) }
	return append(all, inodeAttrs{st.Ino, st.Size, st.Blocks, uint32(st.Mode), st.Nlink, st.Uid, st.Gid,
		ns(st.Mtime), ns(st.Ctime), ns(st.Btime)})
}

// attrsAround returns the attributes of every inode that a call with these arguments can change.
func attrsAround(path, other string, fd int) []inodeAttrs {
	all := appendAttrs(nil, fd, "", unix.AT_EMPTY_PATH)
	for _, p := range []string{path, other} {
		all = appendAttrs(all, unix.AT_FDCWD, p, unix.AT_SYMLINK_NOFOLLOW)
		all = appendAttrs(all, unix.AT_FDCWD, p, 0)
		all = appendAttrs(all, unix.AT_FDCWD, filepath.Dir(p), 0)
	}
	return all
}

// attrHistory remembers the attributes of each inode after the last call that could change them.
type attrHistory struct {
	last         map[uint64]inodeAttrs
	ignoreBlocks bool
}

func newAttrHistory() *attrHistory { return &attrHistory{last: map[uint64]inodeAttrs{}} }

// check returns an error if any of the attributes differ from those seen before.
func (h *attrHistory) check(all []inodeAttrs) error {
	for _, a := range all {
		if h.ignoreBlocks {
			a.Blocks = 0
		}
		if was, ok := h.last[a.Ino]; ok && was != a {
			return fmt.Errorf("attributes changed without a call:\nwas %+v\nnow %+v", was, a)
		}
		h.last[a.Ino] = a
	}
	return nil
}

// called takes the attributes from before and after one of localCalls.
func (h *attrHistory) called(name string, before, after []inodeAttrs) error {
	changed := after
	switch name {
	case "stat", "fstat", "xattrs", "list", "read file", "pread", "reopen", "fsync", "close":
		changed = nil
	case "unlink", "rename": // an inode that lost this name may have another
		changed = slices.Concat(before, after)
	}
	for _, a := range changed {
		delete(h.last, a.Ino)
	}
	return h.check(after)
}

// checkTree checks every inode below root.
func (h *attrHistory) checkTree(root string) error {
	return filepath.WalkDir(root, func(path string, _ fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		all := appendAttrs(nil, unix.AT_FDCWD, path, unix.AT_SYMLINK_NOFOLLOW)
		if len(all) == 0 {
			return fmt.Errorf("%s: statx failed", path)
		}
		if err := h.check(all); err != nil {
			return fmt.Errorf("%s: %w", path, err)
		}
		return nil
	})
}

// writeTree creates directories in the ways that programs do, and leaves their last files open.
func writeTree(t *testing.T, root string, dirs int) (open []*os.File) {
	t.Helper()
	for i := range dirs {
		dir := fmt.Sprint(root, "/", i)
		must(t, os.MkdirAll(dir+".tmp", 0o755))
		create := func(name string) *os.File {
			f, err := os.Create(dir + ".tmp/" + name)
			must(t, err)
			_, err = f.Write(posixcheck.Content(uint64(i), 1000))
			must(t, err)
			return f
		}
		must(t, create("plain").Close())
		// As rsync does.
		must(t, errors.Join(create("new").Close(), os.Chmod(dir+".tmp/new", 0o600),
			os.Chtimes(dir+".tmp/new", time.Time{}, time.Unix(1000, 0)), os.Rename(dir+".tmp/new", dir+".tmp/renamed")))
		must(t, errors.Join(create("a").Close(), os.Link(dir+".tmp/a", dir+".tmp/b"),
			os.Chmod(dir+".tmp/a", 0o640), os.Remove(dir+".tmp/a")))
		// As xfstests generic/568 does: a write into an allocated range takes no more blocks.
		sparse := create("sparse")
		must(t, unix.Fallocate(int(sparse.Fd()), 0, 1<<17-1, 2))
		_, err := sparse.WriteAt([]byte("ab"), 1<<17-1)
		must(t, errors.Join(err, sparse.Close()))
		// As a linker does: the header comes last.
		f := create("out of order")
		_, err = f.WriteAt(posixcheck.Content(1, 40_000), 1000+1)
		must(t, err)
		_, err = f.WriteAt([]byte("h"), 1000)
		must(t, errors.Join(err, os.Rename(dir+".tmp", dir)))
		open = append(open, f)
	}
	return open
}

// TestTarOfFreshTree archives a tree while its writes are being committed. tar fails with "file
// changed as we read it" if a ctime or size changes meanwhile.
func TestTarOfFreshTree(t *testing.T) {
	testkit.Long(t)
	c := harness.Start(t, nil)
	b := harness.Mount(t, c, "b", harness.PreferURing())
	for _, name := range []string{"default", "passthrough"} {
		t.Run(name, func(t *testing.T) {
			newMount := harness.Mount
			if name == "passthrough" {
				newMount = harness.PassthroughMount
			}
			root := filepath.Join(newMount(t, c, name).Point, name)
			files, seen := writeTree(t, root, 10), newAttrHistory()
			seen.ignoreBlocks = name == "passthrough" // see TestLikeALocalDisk
			must(t, seen.checkTree(root))
			closed := make(chan error)
			go func() {
				var err error
				for _, f := range files {
					err = errors.Join(err, f.Sync(), f.Close())
				}
				closed <- err
			}()
			var stderr strings.Builder
			tar := exec.Command("tar", "-cf", filepath.Join(t.TempDir(), "tree.tar"), "-C", root, ".")
			tar.Stderr = &stderr
			if err := tar.Run(); err != nil || stderr.Len() > 0 {
				t.Errorf("tar: %v\n%s", err, &stderr)
			}
			must(t, <-closed)
			must(t, seen.checkTree(root))
			other := filepath.Join(b.Point, name)
			treeOf(other) // reading every file recalls the exclusive leases
			must(t, seen.checkTree(other))
			must(t, seen.checkTree(root))
		})
	}
}
