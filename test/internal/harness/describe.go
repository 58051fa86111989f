package harness

import (
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"
)

// StripPath returns the errno in err, if any, so that errors of different mounts compare equal.
func StripPath(err error) error {
	var errno syscall.Errno
	if errors.As(err, &errno) {
		return errno
	}
	return err
}

// DescribePath returns a file's attributes, or the error, as text.
func DescribePath(path string) string {
	var st unix.Stat_t
	if err := unix.Lstat(path, &st); err != nil {
		return StripPath(err).Error()
	}
	return DescribeStat(&st)
}

// DescribeStat returns the attributes that all mounts must agree on, as text.
func DescribeStat(st *unix.Stat_t) string {
	return fmt.Sprintf("ino %d mode %o nlink %d uid %d gid %d size %d mtime %d ctime %d", st.Ino, st.Mode, st.Nlink, st.Uid, st.Gid, st.Size, st.Mtim.Nano(), st.Ctim.Nano())
}

// DescribeDir returns a directory's names and file types as text.
func DescribeDir(path string) string {
	list, err := os.ReadDir(path)
	var names []string
	for _, e := range list {
		names = append(names, e.Name()+"="+e.Type().String())
	}
	return fmt.Sprint(names, StripPath(err))
}

// DescribeXattrs returns a file's extended attributes as text.
func DescribeXattrs(path string) string {
	buf := make([]byte, PageBytes)
	n, err := unix.Llistxattr(path, buf)
	all := strings.FieldsFunc(string(buf[:max(n, 0)]), func(r rune) bool { return r == 0 })
	slices.Sort(all)
	for i, name := range all {
		n, err := unix.Lgetxattr(path, name, buf)
		all[i] = fmt.Sprintf("%s=%x %v", name, buf[:max(n, 0)], err)
	}
	return fmt.Sprint(all, err)
}

// DescribeContent returns a file's size and hash as text.
func DescribeContent(path string) string {
	hash, size, err := HashFile(path)
	return fmt.Sprintf("%d %x %v", size, hash, StripPath(err))
}

// ReplicatedState describes, by path, everything below root that both sites must agree on. That
// leaves out atime, ctime and block counts. ACLs are among the extended attributes.
func ReplicatedState(t *testing.T, root string) map[string]string {
	t.Helper()
	state := map[string]string{}
	must(t, filepath.WalkDir(root, func(path string, d fs.DirEntry, err error) error {
		var st unix.Stat_t
		if err := errors.Join(err, unix.Lstat(path, &st)); err != nil {
			return err
		}
		text := fmt.Sprintf("inode %#x, mode %o, %d links, owner %d:%d, device %d, mtime %d, xattrs %s",
			st.Ino, st.Mode, st.Nlink, st.Uid, st.Gid, st.Rdev, st.Mtim.Nano(), DescribeXattrs(path))
		switch {
		case d.Type().IsRegular():
			digest, size, readErr := HashFile(path)
			text, err = text+fmt.Sprintf(", size %d, %d bytes read, SHA-256 %x", st.Size, size, digest[:12]), readErr
		case d.Type() == fs.ModeSymlink:
			target, readErr := os.Readlink(path)
			text, err = text+", target "+target, readErr
		}
		state["."+strings.TrimPrefix(path, root)] = text
		return err
	}))
	return state
}

// DiffTrees returns the first differences between two results of ReplicatedState, or "".
func DiffTrees(a, b map[string]string) string {
	const maxShown = 10
	all := maps.Clone(a)
	maps.Copy(all, b)
	var lines []string
	for _, path := range slices.Sorted(maps.Keys(all)) {
		if a[path] != b[path] {
			lines = append(lines, fmt.Sprintf("%s\n  A: %s\n  B: %s\n", path, a[path], b[path]))
		}
	}
	if more := len(lines) - maxShown; more > 0 {
		lines = append(lines[:maxShown], fmt.Sprintf("and %d more\n", more))
	}
	return strings.Join(lines, "")
}
