package sdk

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"io/fs"
	"os"
	"strings"
	"syscall"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/perm"
	"github.com/claudefs/claudefs/vfs"
)

// maxReadFileHint bounds what ReadFile allocates before it has read anything.
const maxReadFileHint = 1 << 30

// Open opens a file or directory for reading. The File's methods use ctx.
func (c *Client) Open(ctx context.Context, name string) (*File, error) {
	return c.OpenFile(ctx, name, os.O_RDONLY, 0)
}

// Create creates or truncates a file and opens it for reading and writing. A new file has mode 0666
// less the umask. The File's methods use ctx.
func (c *Client) Create(ctx context.Context, name string) (*File, error) {
	return c.OpenFile(ctx, name, os.O_RDWR|os.O_CREATE|os.O_TRUNC, 0o666)
}

// OpenFile opens a file with the flags of os.OpenFile, and syscall.O_NOFOLLOW. The File's methods
// use ctx.
func (c *Client) OpenFile(ctx context.Context, name string, flag int, mode fs.FileMode) (*File, error) {
	f := &File{c: c, ctx: ctx, name: name, flag: flag, synced: time.Now()}
	var err error
	if flag&os.O_CREATE != 0 {
		f.file, err = c.create(ctx, name, flag, mode)
	} else {
		f.file, f.dir, err = c.openExisting(ctx, name, flag)
	}
	if err != nil {
		return nil, pathError("open", name, err)
	}
	return f, nil
}

// openExisting returns either an open regular file or a readable directory.
func (c *Client) openExisting(ctx context.Context, name string, flag int) (f *vfs.File, dir cfs.Ino, err error) {
	var how vfs.ResolveFlags
	if flag&syscall.O_NOFOLLOW != 0 {
		how = vfs.NoFollow
	}
	err = c.withInode(ctx, name, how, func(a cfs.Attr) (err error) {
		switch dir = 0; {
		case a.Mode&cfs.ModeType == cfs.ModeSymlink:
			return syscall.ELOOP
		case a.IsDir() && flag&(syscall.O_ACCMODE|os.O_TRUNC) == os.O_RDONLY:
			dir = a.Ino
			return c.vfs.Access(ctx, c.cred, a.Ino, perm.Read)
		}
		f, err = c.vfs.Open(ctx, c.cred, a.Ino, flag)
		return err
	})
	return f, dir, err
}

// create opens name with O_CREATE. Like open(2), it creates the target of a dangling symbolic link.
func (c *Client) create(ctx context.Context, name string, flag int, mode fs.FileMode) (*vfs.File, error) {
	for range vfs.MaxSymlinks + 1 {
		dir, base, err := c.parentOfNew(ctx, name)
		if err != nil {
			return nil, err
		}
		f, _, err := c.vfs.Create(ctx, c.cred, dir, base, posixMode(mode), flag)
		if !errors.Is(err, cfs.Exists) || flag&os.O_EXCL != 0 {
			return f, err
		}
		a, err := c.vfs.Lookup(ctx, c.cred, dir, base)
		switch {
		case errors.Is(err, cfs.NotFound), err == nil && (a.IsRegular() || a.IsDir()):
			continue // The name has changed meanwhile.
		case err != nil:
			return nil, err
		}
		target, err := c.vfs.Readlink(ctx, a.Ino) // EINVAL for a device, FIFO or socket
		switch {
		case errors.Is(err, cfs.Stale):
			continue
		case err != nil:
			return nil, err
		case flag&syscall.O_NOFOLLOW != 0:
			return nil, syscall.ELOOP
		case !strings.HasPrefix(target, "/"):
			parent, _ := splitPath(name)
			target = parent + target
		}
		name = target
	}
	return nil, syscall.ELOOP
}

// ReadFile returns the contents of a file.
func (c *Client) ReadFile(ctx context.Context, name string) ([]byte, error) {
	f, err := c.Open(ctx, name)
	if err != nil {
		return nil, err
	}
	var buf bytes.Buffer
	info, err := f.Stat()
	if err == nil {
		buf.Grow(int(min(info.Size(), maxReadFileHint)) + bytes.MinRead)
		_, err = buf.ReadFrom(f)
	}
	return buf.Bytes(), cmp.Or(err, f.Close())
}

// WriteFile creates or truncates a file and writes data to it.
func (c *Client) WriteFile(ctx context.Context, name string, data []byte, mode fs.FileMode) error {
	f, err := c.OpenFile(ctx, name, os.O_WRONLY|os.O_CREATE|os.O_TRUNC, mode)
	if err != nil {
		return err
	}
	_, err = f.Write(data)
	return cmp.Or(err, f.Close())
}

// ReadDir returns the entries of a directory, sorted by name.
func (c *Client) ReadDir(ctx context.Context, name string) ([]fs.DirEntry, error) {
	f, err := c.Open(ctx, name)
	if err != nil {
		return nil, err
	}
	entries, err := f.ReadDir(-1)
	return entries, cmp.Or(err, f.Close())
}
