package sdk

import (
	"cmp"
	"context"
	"errors"
	"io/fs"
	"path"
	"strings"
	"syscall"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/vfs"
)

// splitPath returns the last component of name and the path before it, which ends with a slash. The
// last component of the root is ".".
func splitPath(name string) (dir, base string) {
	dir, base = path.Split(strings.TrimRight(name, "/"))
	return cmp.Or(dir, "/"), cmp.Or(base, ".")
}

func isDot(base string) bool { return base == "." || base == ".." }

// maxRetries bounds how often a call starts over because its path has changed.
const maxRetries = 100

// withInode calls fn with the inode at a path. It starts over if another client has deleted that
// inode meanwhile, because the path may lead to a replacement.
func (c *Client) withInode(ctx context.Context, name string, flags vfs.ResolveFlags, fn func(cfs.Attr) error) error {
	for try := 0; ; try++ {
		a, err := c.vfs.Resolve(ctx, c.cred, name, flags)
		if err == nil {
			err = fn(a)
		}
		if !errors.Is(err, cfs.Stale) || try == maxRetries {
			return err
		}
	}
}

// parent returns the directory that holds the last component of name, and that component.
func (c *Client) parent(ctx context.Context, name string) (cfs.Ino, string, error) {
	if name == "" {
		return 0, "", syscall.ENOENT
	}
	dir, base := splitPath(name)
	a, err := c.vfs.Resolve(ctx, c.cred, dir, 0)
	return a.Ino, base, err
}

// parentOfNew is parent for a non-directory that is about to be created.
func (c *Client) parentOfNew(ctx context.Context, name string) (cfs.Ino, string, error) {
	dir, base, err := c.parent(ctx, name)
	if err == nil && (isDot(base) || strings.HasSuffix(name, "/")) {
		err = syscall.EISDIR
	}
	return dir, base, err
}

// Mkdir creates a directory. The user's umask applies to perm.
func (c *Client) Mkdir(ctx context.Context, name string, perm fs.FileMode) error {
	dir, base, err := c.parent(ctx, name)
	switch {
	case err != nil:
	case isDot(base):
		err = syscall.EEXIST
	default:
		_, err = c.vfs.Mkdir(ctx, c.cred, dir, base, posixMode(perm))
	}
	return pathError("mkdir", name, err)
}

// MkdirAll creates a directory and its missing parents. It succeeds if the directory exists.
func (c *Client) MkdirAll(ctx context.Context, name string, perm fs.FileMode) error {
	switch a, err := c.vfs.Resolve(ctx, c.cred, name, 0); {
	case err == nil && a.IsDir():
		return nil
	case err == nil:
		return pathError("mkdir", name, syscall.ENOTDIR)
	case !errors.Is(err, cfs.NotFound) || strings.Trim(name, "/") == "":
		return pathError("mkdir", name, err)
	}
	dir, _ := splitPath(name)
	if err := c.MkdirAll(ctx, dir, perm); err != nil {
		return err
	}
	err := c.Mkdir(ctx, name, perm)
	if errors.Is(err, fs.ErrExist) { // Another client may have been faster.
		if a, statErr := c.vfs.Resolve(ctx, c.cred, name, 0); statErr == nil && a.IsDir() {
			return nil
		}
	}
	return err
}

// entry returns the directory entry of name, without following a symbolic link there.
func (c *Client) entry(ctx context.Context, name string) (dir cfs.Ino, base string, a cfs.Attr, err error) {
	if dir, base, err = c.parent(ctx, name); err != nil {
		return 0, "", a, err
	}
	if isDot(base) {
		return 0, "", a, syscall.EINVAL
	}
	if a, err = c.vfs.Lookup(ctx, c.cred, dir, base); err == nil && !a.IsDir() && strings.HasSuffix(name, "/") {
		err = syscall.ENOTDIR
	}
	return dir, base, a, err
}

// Remove removes a file, symbolic link or empty directory.
func (c *Client) Remove(ctx context.Context, name string) error {
	dir, base, a, err := c.entry(ctx, name)
	if err == nil {
		err = c.removeEntry(ctx, dir, base, a.IsDir())
	}
	return pathError("remove", name, err)
}

func (c *Client) removeEntry(ctx context.Context, dir cfs.Ino, base string, isDir bool) (err error) {
	if isDir {
		_, err = c.vfs.Rmdir(ctx, c.cred, dir, base)
	} else {
		_, err = c.vfs.Unlink(ctx, c.cred, dir, base)
	}
	return err
}

// RemoveAll removes name and everything below it, without following symbolic links. It removes what
// it can and returns the first error. It succeeds if name does not exist.
func (c *Client) RemoveAll(ctx context.Context, name string) error {
	dir, base, a, err := c.entry(ctx, name)
	if err != nil {
		return pathError("remove", name, ignoreNotExist(err))
	}
	return c.removeTree(ctx, dir, cfs.Dirent{Name: base, Ino: a.Ino, Mode: a.Mode}, name)
}

// removeTree removes an entry of dir, whose path is name. It descends by inode number, so a
// concurrent replacement by a symbolic link cannot redirect it.
func (c *Client) removeTree(ctx context.Context, dir cfs.Ino, e cfs.Dirent, name string) (first error) {
	isDir := e.Mode&cfs.ModeType == cfs.ModeDir
	if isDir {
		for child, err := range c.vfs.ReadDirByCookie(ctx, c.cred, e.Ino, 0, true) {
			if err == nil {
				err = c.removeTree(ctx, e.Ino, child, path.Join(name, child.Name))
			} else {
				err = pathError("remove", name, ignoreNotExist(err))
			}
			if first = cmp.Or(first, err); ctx.Err() != nil {
				break
			}
		}
	}
	err := ignoreNotExist(c.removeEntry(ctx, dir, e.Name, isDir))
	if err == nil { // An empty directory can be removed even if it cannot be read.
		return nil
	}
	return cmp.Or(first, pathError("remove", name, err))
}

func ignoreNotExist(err error) error {
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return err
}

// Rename moves oldname to newname, atomically replacing a file or empty directory there.
func (c *Client) Rename(ctx context.Context, oldname, newname string) error {
	return linkError("rename", oldname, newname, c.rename(ctx, oldname, newname))
}

func (c *Client) rename(ctx context.Context, oldname, newname string) error {
	dir, base, a, err := c.entry(ctx, oldname)
	if err != nil {
		return err
	}
	newDir, newBase, err := c.parent(ctx, newname)
	if err != nil {
		return err
	}
	if !a.IsDir() && strings.HasSuffix(newname, "/") {
		return syscall.ENOTDIR
	}
	_, err = c.vfs.Rename(ctx, c.cred, dir, base, newDir, newBase, vfs.RenameOptions{})
	return err
}

// Link creates newname as a hard link to oldname.
func (c *Client) Link(ctx context.Context, oldname, newname string) error {
	return linkError("link", oldname, newname, c.withInode(ctx, oldname, vfs.NoFollow, func(a cfs.Attr) error {
		dir, base, err := c.parentOfNew(ctx, newname)
		if err == nil {
			_, err = c.vfs.Link(ctx, c.cred, a.Ino, dir, base)
		}
		return err
	}))
}

// Symlink creates newname as a symbolic link to target.
func (c *Client) Symlink(ctx context.Context, target, newname string) error {
	dir, base, err := c.parentOfNew(ctx, newname)
	if err == nil {
		_, err = c.vfs.Symlink(ctx, c.cred, dir, base, target)
	}
	return linkError("symlink", target, newname, err)
}

// Readlink returns the target of a symbolic link.
func (c *Client) Readlink(ctx context.Context, name string) (target string, err error) {
	err = c.withInode(ctx, name, vfs.NoFollow, func(a cfs.Attr) (err error) {
		target, err = c.vfs.Readlink(ctx, a.Ino)
		return err
	})
	return target, pathError("readlink", name, err)
}
