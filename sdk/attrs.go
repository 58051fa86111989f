package sdk

import (
	"context"
	"io/fs"
	"path"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/vfs"
)

// specialBits pairs the mode bits that io/fs and POSIX number differently.
var specialBits = [...]struct {
	mode  fs.FileMode
	posix uint32
}{{fs.ModeSetuid, cfs.ModeSetuid}, {fs.ModeSetgid, cfs.ModeSetgid}, {fs.ModeSticky, cfs.ModeSticky}}

var fileTypes = map[uint32]fs.FileMode{
	cfs.ModeDir: fs.ModeDir, cfs.ModeSymlink: fs.ModeSymlink, cfs.ModeFIFO: fs.ModeNamedPipe,
	cfs.ModeSocket: fs.ModeSocket, cfs.ModeBlock: fs.ModeDevice, cfs.ModeChar: fs.ModeDevice | fs.ModeCharDevice,
}

// posixMode returns the permission and special bits of m.
func posixMode(m fs.FileMode) uint32 {
	mode := uint32(m.Perm())
	for _, bit := range specialBits {
		if m&bit.mode != 0 {
			mode |= bit.posix
		}
	}
	return mode
}

func fileMode(mode uint32) fs.FileMode {
	m := fs.FileMode(mode).Perm() | fileTypes[mode&cfs.ModeType]
	for _, bit := range specialBits {
		if mode&bit.posix != 0 {
			m |= bit.mode
		}
	}
	return m
}

// fileInfo implements fs.FileInfo.
type fileInfo struct {
	name string
	attr cfs.Attr
}

func (fi *fileInfo) Name() string       { return fi.name }
func (fi *fileInfo) Size() int64        { return int64(fi.attr.Size) }
func (fi *fileInfo) Mode() fs.FileMode  { return fileMode(fi.attr.Mode) }
func (fi *fileInfo) ModTime() time.Time { return time.Unix(0, fi.attr.MtimeNS) }
func (fi *fileInfo) IsDir() bool        { return fi.attr.IsDir() }
func (fi *fileInfo) Sys() any           { return &fi.attr }
func (fi *fileInfo) String() string     { return fs.FormatFileInfo(fi) }

// Stat describes a file, following symbolic links. The result's Sys method returns a *cfs.Attr.
func (c *Client) Stat(ctx context.Context, name string) (fs.FileInfo, error) {
	return c.stat(ctx, "stat", name, 0)
}

// Lstat is like Stat, but describes a symbolic link itself.
func (c *Client) Lstat(ctx context.Context, name string) (fs.FileInfo, error) {
	return c.stat(ctx, "lstat", name, vfs.NoFollow)
}

func (c *Client) stat(ctx context.Context, op, name string, flags vfs.ResolveFlags) (fs.FileInfo, error) {
	a, err := c.vfs.Resolve(ctx, c.cred, name, flags)
	if err != nil {
		return nil, pathError(op, name, err)
	}
	return &fileInfo{path.Base(name), a}, nil
}

// Statfs returns the space that is available at a path: that of the cluster, limited by the quotas
// of the path's volume.
func (c *Client) Statfs(ctx context.Context, name string) (st cfs.Statfs, err error) {
	err = c.withInode(ctx, name, 0, func(a cfs.Attr) (err error) {
		st, err = c.vfs.StatfsAt(ctx, a.Ino)
		return err
	})
	return st, pathError("statfs", name, err)
}

func (c *Client) setAttr(ctx context.Context, op, name string, mask cfs.SetMask, to cfs.Attr) error {
	return pathError(op, name, c.withInode(ctx, name, 0, func(a cfs.Attr) error {
		_, err := c.vfs.SetAttr(ctx, c.cred, a.Ino, mask, to)
		return err
	}))
}

// Chmod sets the permission bits, and the set-ID and sticky bits.
func (c *Client) Chmod(ctx context.Context, name string, mode fs.FileMode) error {
	return c.setAttr(ctx, "chmod", name, cfs.SetMode, cfs.Attr{Mode: posixMode(mode)})
}

// Chown sets the owner and group. An ID of -1 is left unchanged.
func (c *Client) Chown(ctx context.Context, name string, uid, gid int) error {
	var mask cfs.SetMask
	if uid != -1 {
		mask |= cfs.SetUID
	}
	if gid != -1 {
		mask |= cfs.SetGID
	}
	return c.setAttr(ctx, "chown", name, mask, cfs.Attr{UID: uint32(uid), GID: uint32(gid)})
}

// Chtimes sets the access and modification times. A zero time is left unchanged.
func (c *Client) Chtimes(ctx context.Context, name string, atime, mtime time.Time) error {
	var mask cfs.SetMask
	if !atime.IsZero() {
		mask |= cfs.SetAtime
	}
	if !mtime.IsZero() {
		mask |= cfs.SetMtime
	}
	return c.setAttr(ctx, "chtimes", name, mask, cfs.Attr{AtimeNS: atime.UnixNano(), MtimeNS: mtime.UnixNano()})
}

// Truncate sets the size of a file.
func (c *Client) Truncate(ctx context.Context, name string, size int64) error {
	if size < 0 {
		return pathError("truncate", name, cfs.Invalid)
	}
	return c.setAttr(ctx, "truncate", name, cfs.SetSize, cfs.Attr{Size: uint64(size)})
}
