package filebackup

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"os"
	"path"
	"slices"
	"strings"
	"sync"
	"syscall"

	"golang.org/x/sync/errgroup"
	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/internal/units"
)

const (
	// maxPatterns is the longest list that restic gets as it is. restic compares every name that it
	// visits with every path, so a listCopier shortens a longer list.
	maxPatterns = 1000
	// maxCopies bounds the files that are copied at once. Each has a buffer of copyBytes.
	maxCopies = 16
	// copyBytes is the size of a read, and of the blocks of zeros that become holes.
	copyBytes = 256 << 10
	// maxXattrBytes is Linux's limit on an extended attribute, and on the list of their names.
	maxXattrBytes = 64 << 10
)

// listCopier copies listed paths from a mounted backup into an empty directory, as restic would.
// It leaves devices and FIFOs to restic, because the mount lacks their numbers and attributes.
type listCopier struct {
	from, to *os.Root
	progress func(string)
	isDir    map[string]bool // caches the types of the parents in the backup
	group    errgroup.Group

	mu     sync.Mutex
	rest   map[escaped]bool  // the listed paths that restic has to complete
	failed map[escaped]error // files that may exist with wrong content
	dirs   map[string]bool   // the directories that have been created
	linked map[linkKey]*linkedFile
}

// linkKey identifies a file with several names. The mount's inode numbers are hashes, so the other
// fields guard against a collision.
type linkKey struct {
	ino           uint64
	size, ctimeNS int64
}

// linkedFile is the copy of a file with several names.
type linkedFile struct {
	name string
	copy func() error // copies the file to name, once
}

// copyAll copies a selection, except for the paths that it leaves in c.rest. Paths that the backup
// lacks are ignored.
func (c *listCopier) copyAll(ctx context.Context, s *selection) error {
	c.isDir, c.dirs = map[string]bool{".": true}, map[string]bool{}
	c.rest, c.failed, c.linked = map[escaped]bool{}, map[escaped]error{}, map[linkKey]*linkedFile{}
	c.group.SetLimit(maxCopies)
	c.copyPlainFiles(ctx, s)
	// restic is faster at large directories, so it keeps the other paths if they are few.
	if others := slices.Sorted(maps.Keys(c.rest)); len(others) > maxPatterns {
		clear(c.rest)
		for i, rel := range others {
			c.progress(fmt.Sprintf("restoring directories and links: %d of %d", i, len(others)))
			c.copyTree(ctx, rel, string(rel))
		}
		_ = c.group.Wait() // The errors are in c.failed.
	}
	// The directories come last, so that their times stay and no file inherits an ACL.
	for dir := range c.dirs {
		if ctx.Err() == nil {
			c.group.Go(func() error { return c.copyAttrsOf(dir) })
		}
	}
	return cmp.Or(c.group.Wait(), ctx.Err())
}

// copyPlainFiles copies the listed regular files that have one name, and puts the others in c.rest.
func (c *listCopier) copyPlainFiles(ctx context.Context, s *selection) {
	for i, rel := range slices.Sorted(maps.Keys(s.paths)) {
		c.progress(fmt.Sprintf("restoring: %d of %s", i, units.Count(len(s.paths), "path")))
		name, dir := string(rel), path.Dir(string(rel))
		if ctx.Err() != nil || rel != "." && s.contains(escaped(dir)) {
			continue
		}
		if found, err := c.hasDir(dir); !found {
			c.record(name, err)
			continue
		}
		c.group.Go(func() error {
			switch info, err := lstat(c.from, name); {
			case errors.Is(err, fs.ErrNotExist):
			case err != nil:
				c.record(name, err)
			case info.Mode().IsRegular() && info.Sys().(*syscall.Stat_t).Nlink <= 1:
				c.record(name, c.copyFile(name, info))
			default:
				c.leave(rel)
			}
			return nil
		})
	}
	_ = c.group.Wait() // The errors are in c.failed.
}

// copyTree starts to copy a name and all below it. The name is the listed path, or lies below it.
func (c *listCopier) copyTree(ctx context.Context, listed escaped, name string) {
	if ctx.Err() != nil {
		return
	}
	switch info, err := lstat(c.from, name); {
	case err != nil:
		c.record(name, err)
	case info.IsDir():
		entries, err := readNames(c.from, name)
		c.record(name, cmp.Or(err, c.createDir(name)))
		for _, entry := range entries {
			c.copyTree(ctx, listed, path.Join(name, entry))
		}
	case info.Mode().IsRegular(), info.Mode().Type() == fs.ModeSymlink:
		c.group.Go(func() error {
			c.record(name, c.copyName(name, info))
			return nil
		})
	default:
		// One pattern covers all special files below the listed path.
		c.leave(listed)
	}
}

// record notes a failure, unless err is nil.
func (c *listCopier) record(name string, err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if err != nil {
		c.failed[escaped(name)] = err
	}
}

func (c *listCopier) leave(rel escaped) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.rest[rel] = true
}

// hasDir reports whether the backup has a directory at a path without symbolic links.
func (c *listCopier) hasDir(dir string) (bool, error) {
	if found, ok := c.isDir[dir]; ok {
		return found, nil
	}
	if found, err := c.hasDir(path.Dir(dir)); !found {
		return false, err
	}
	info, err := lstat(c.from, dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return false, err
	}
	c.isDir[dir] = err == nil && info.IsDir()
	return c.isDir[dir], nil
}

// copyName copies a symbolic link or a regular file, or links to an earlier copy of that file.
func (c *listCopier) copyName(name string, info fs.FileInfo) error {
	st := info.Sys().(*syscall.Stat_t)
	if !info.Mode().IsRegular() {
		return c.copySymlink(name)
	} else if st.Nlink <= 1 {
		return c.copyFile(name, info)
	}
	key := linkKey{st.Ino, st.Size, st.Ctim.Nano()}
	c.mu.Lock()
	first := c.linked[key]
	if first == nil {
		first = &linkedFile{name, sync.OnceValue(func() error { return c.copyFile(name, info) })}
		c.linked[key] = first
	}
	c.mu.Unlock()
	if err := first.copy(); err != nil || first.name == name {
		return err
	}
	if err := c.createDir(path.Dir(name)); err != nil {
		return err
	}
	return c.to.Link(first.name, name)
}

func (c *listCopier) copySymlink(name string) error {
	target, err := c.from.Readlink(name)
	if err == nil {
		err = c.createDir(path.Dir(name))
	}
	if err == nil {
		err = c.to.Symlink(target, name)
	}
	if err != nil {
		return err
	}
	return c.copyAttrsOf(name)
}

func (c *listCopier) copyFile(name string, info fs.FileInfo) error {
	if err := c.createDir(path.Dir(name)); err != nil {
		return err
	}
	src, err := c.from.Open(name)
	if err != nil {
		return err
	}
	defer src.Close()
	dst, err := createUnpolled(c.to, name)
	if err != nil {
		return err
	}
	if err = copySparse(dst, src, info.Size()); err == nil {
		err = copyAttrs(dst, src)
	}
	return errors.Join(err, dst.Close())
}

// createUnpolled creates a file in a mount that this process serves. Package os would add the file
// to the runtime's poller. The kernel then asks the mount about it while the calling thread keeps
// its CPU and the poller's lock, and no goroutine may be left to answer.
func createUnpolled(root *os.Root, name string) (*os.File, error) {
	dir, err := root.OpenFile(path.Dir(name), unix.O_PATH|unix.O_DIRECTORY, 0)
	if err != nil {
		return nil, err
	}
	defer dir.Close()
	fd, err := unix.Openat(int(dir.Fd()), path.Base(name), unix.O_WRONLY|unix.O_CREAT|unix.O_EXCL|unix.O_CLOEXEC, 0o600)
	if err != nil {
		return nil, &fs.PathError{Op: "create", Path: name, Err: err}
	}
	return os.NewFile(uintptr(fd), name), nil
}

func (c *listCopier) createDir(dir string) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.dirs[dir] {
		return nil
	}
	if err := c.to.MkdirAll(dir, 0o700); err != nil {
		return err
	}
	for ; !c.dirs[dir]; dir = path.Dir(dir) {
		c.dirs[dir] = true
	}
	return nil
}

func copySparse(dst *os.File, src io.Reader, size int64) error {
	buf := make([]byte, min(size, copyBytes))
	for off := int64(0); off < size; off += copyBytes {
		block := buf[:min(size-off, copyBytes)]
		_, err := io.ReadFull(src, block)
		if err == nil && bytes.Count(block, []byte{0}) < len(block) {
			_, err = dst.WriteAt(block, off)
		}
		if err != nil {
			return err
		}
	}
	return dst.Truncate(size)
}

// copyAttrsOf copies the attributes of a directory or a symbolic link.
func (c *listCopier) copyAttrsOf(name string) error {
	src, err := c.from.OpenFile(name, unix.O_PATH|unix.O_NOFOLLOW, 0)
	if err != nil {
		return err
	}
	defer src.Close()
	dst, err := c.to.OpenFile(name, unix.O_PATH|unix.O_NOFOLLOW, 0)
	if err != nil {
		return err
	}
	defer dst.Close()
	if err := copyAttrs(dst, src); err != nil {
		return fmt.Errorf("attributes of %q: %w", name, err)
	}
	return nil
}

// procPath returns a path that leads to an open file itself, even if that is a symbolic link.
func procPath(f *os.File) string { return fmt.Sprint("/proc/self/fd/", f.Fd()) }

// copyAttrs copies all attributes. The order matters: a new owner drops the set-ID bits and the
// capabilities, and an ACL changes the mode.
func copyAttrs(dst, src *os.File) error {
	info, err := src.Stat()
	if err != nil {
		return err
	}
	st, to := info.Sys().(*syscall.Stat_t), procPath(dst)
	if err := unix.Chown(to, int(st.Uid), int(st.Gid)); err != nil {
		return os.NewSyscallError("chown", err)
	}
	if err := copyXattrs(to, procPath(src)); err != nil {
		return fmt.Errorf("extended attributes: %w", err)
	}
	if info.Mode().Type() != fs.ModeSymlink {
		if err := unix.Chmod(to, st.Mode&^unix.S_IFMT); err != nil {
			return os.NewSyscallError("chmod", err)
		}
	}
	return os.NewSyscallError("utimensat", syscall.UtimesNano(to, []syscall.Timespec{st.Atim, st.Mtim}))
}

func copyXattrs(dst, src string) error {
	if n, err := listXattrs(src, nil); err != nil || n == 0 {
		return err
	}
	buf := make([]byte, maxXattrBytes)
	n, err := listXattrs(src, buf)
	if err != nil {
		return err
	}
	for name := range strings.SplitSeq(strings.TrimSuffix(string(buf[:n]), "\x00"), "\x00") {
		n, err := getXattr(src, name, buf)
		if err == nil {
			err = unix.Setxattr(dst, name, buf[:n], 0)
		}
		if err != nil {
			return fmt.Errorf("%q: %w", name, err)
		}
	}
	return nil
}
