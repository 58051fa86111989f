package filebackup

import (
	"bytes"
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
	"time"

	"golang.org/x/sync/errgroup"
	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/internal/units"
)

const (
	// maxPatterns is the longest list that restic gets as it is. restic compares every name that it
	// visits with every path, so a listCopier takes the plain files out of a longer list.
	maxPatterns = 1000
	// maxCopies bounds the files that are copied at once. Each has a buffer of copyBytes.
	maxCopies = 16
	// copyBytes is the size of a read, and of the blocks of zeros that become holes.
	copyBytes = 256 << 10
	// maxXattrBytes is Linux's limit on an extended attribute, and on the list of their names.
	maxXattrBytes = 64 << 10
)

// listCopier copies listed files from a mounted backup into an empty directory, as restic would. It
// takes only regular files with one name, because the mount does not show all of the others.
type listCopier struct {
	from, to *os.Root
	progress func(string)
	isDir    map[string]bool // caches the types of the parents in the backup

	mu      sync.Mutex
	rest    []escaped         // the paths that are left to restic
	failed  map[escaped]error // files that may exist with wrong content
	parents map[string]bool   // the directories that have been created
}

// copyAll copies the files of a selection. Paths that the backup lacks are ignored.
func (c *listCopier) copyAll(ctx context.Context, s *selection) error {
	c.isDir, c.failed, c.parents = map[string]bool{".": true}, map[escaped]error{}, map[string]bool{}
	var group errgroup.Group
	group.SetLimit(maxCopies)
	for i, rel := range slices.Sorted(maps.Keys(s.paths)) {
		c.progress(fmt.Sprintf("restoring: %d of %s", i, units.Count(len(s.paths), "path")))
		dir := path.Dir(string(rel))
		if ctx.Err() != nil || rel != "." && s.contains(escaped(dir)) {
			continue
		}
		found, err := c.hasDir(dir)
		group.Go(func() error {
			done := !found && err == nil
			if found {
				done, err = c.copyIfPlain(string(rel))
			}
			c.record(rel, done, err)
			return nil
		})
	}
	_ = group.Wait() // The errors are in c.failed.
	// The directories come last, so that their times stay and no file inherits an ACL.
	for dir := range c.parents {
		if err := c.copyDirAttrs(dir); err != nil {
			return err
		}
	}
	return ctx.Err()
}

func (c *listCopier) record(rel escaped, done bool, err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if err != nil {
		c.failed[rel] = err
	} else if !done {
		c.rest = append(c.rest, rel)
	}
}

// hasDir reports whether the backup has a directory at a path without symbolic links.
func (c *listCopier) hasDir(dir string) (bool, error) {
	if found, ok := c.isDir[dir]; ok {
		return found, nil
	}
	if found, err := c.hasDir(path.Dir(dir)); !found {
		return false, err
	}
	info, err := c.from.Lstat(dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return false, err
	}
	c.isDir[dir] = err == nil && info.IsDir()
	return c.isDir[dir], nil
}

// copyIfPlain reports whether restic has nothing left to do for a path.
func (c *listCopier) copyIfPlain(name string) (bool, error) {
	info, err := c.from.Lstat(name)
	if errors.Is(err, fs.ErrNotExist) {
		return true, nil
	} else if err != nil || !info.Mode().IsRegular() || info.Sys().(*syscall.Stat_t).Nlink > 1 {
		return false, err
	}
	if err := c.createDir(path.Dir(name)); err != nil {
		return false, err
	}
	src, err := c.from.Open(name)
	if err != nil {
		return false, err
	}
	defer src.Close()
	dst, err := c.to.OpenFile(name, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return false, err
	}
	if err = copySparse(dst, src, info.Size()); err == nil {
		err = c.copyAttrs(name, dst, src)
	}
	return true, errors.Join(err, dst.Close())
}

func (c *listCopier) createDir(dir string) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.parents[dir] {
		return nil
	}
	if err := c.to.MkdirAll(dir, 0o700); err != nil {
		return err
	}
	for ; !c.parents[dir]; dir = path.Dir(dir) {
		c.parents[dir] = true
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

func (c *listCopier) copyDirAttrs(dir string) error {
	src, err := c.from.Open(dir)
	if err != nil {
		return err
	}
	defer src.Close()
	dst, err := c.to.Open(dir)
	if err != nil {
		return err
	}
	return errors.Join(c.copyAttrs(dir, dst, src), dst.Close())
}

// copyAttrs copies all attributes. The order matters: a new owner drops the set-ID bits and the
// capabilities, and an ACL changes the mode.
func (c *listCopier) copyAttrs(name string, dst, src *os.File) error {
	info, err := src.Stat()
	if err != nil {
		return err
	}
	st := info.Sys().(*syscall.Stat_t)
	if err := dst.Chown(int(st.Uid), int(st.Gid)); err != nil {
		return err
	}
	if err := copyXattrs(int(dst.Fd()), int(src.Fd())); err != nil {
		return fmt.Errorf("extended attributes of %q: %w", name, err)
	}
	if err := dst.Chmod(info.Mode()); err != nil {
		return err
	}
	return c.to.Chtimes(name, time.Unix(st.Atim.Unix()), info.ModTime())
}

func copyXattrs(dst, src int) error {
	if n, err := unix.Flistxattr(src, nil); err != nil || n == 0 {
		return err
	}
	buf := make([]byte, maxXattrBytes)
	n, err := unix.Flistxattr(src, buf)
	if err != nil {
		return err
	}
	for name := range strings.SplitSeq(strings.TrimSuffix(string(buf[:n]), "\x00"), "\x00") {
		n, err := unix.Fgetxattr(src, name, buf)
		if err == nil {
			err = unix.Fsetxattr(dst, name, buf[:n], 0)
		}
		if err != nil {
			return fmt.Errorf("%q: %w", name, err)
		}
	}
	return nil
}
