package sim

import (
	"context"
	"os"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client"
	"github.com/claudefs/claudefs/internal/sim/simkernel"
	"github.com/claudefs/claudefs/vfs"
)

// fileSystem is the system calls of a workload. See simkernel.Kernel.
type fileSystem interface {
	Lookup(ctx context.Context, cred cfs.Cred, dir cfs.Ino, name string) (cfs.Attr, error)
	GetAttr(ctx context.Context, ino cfs.Ino) (cfs.Attr, error)
	SetAttr(ctx context.Context, cred cfs.Cred, ino cfs.Ino, mask cfs.SetMask, to cfs.Attr) error
	GetXattr(ctx context.Context, cred cfs.Cred, ino cfs.Ino, name string) ([]byte, error)
	SetXattr(ctx context.Context, cred cfs.Cred, ino cfs.Ino, name string, value []byte, flags uint32) error
	Mkdir(ctx context.Context, cred cfs.Cred, dir cfs.Ino, name string, mode uint32) (cfs.Ino, error)
	Symlink(ctx context.Context, cred cfs.Cred, dir cfs.Ino, name, target string) error
	Link(ctx context.Context, cred cfs.Cred, ino, dir cfs.Ino, name string) error
	Unlink(ctx context.Context, cred cfs.Cred, dir cfs.Ino, name string) error
	Rmdir(ctx context.Context, cred cfs.Cred, dir cfs.Ino, name string) error
	Rename(ctx context.Context, cred cfs.Cred, dir cfs.Ino, name string, newDir cfs.Ino, newName string, flags uint32) error
	ReadDir(ctx context.Context, cred cfs.Cred, dir cfs.Ino) ([]cfs.Dirent, error)
	SyncDir(ctx context.Context, dir cfs.Ino) error
	Open(ctx context.Context, cred cfs.Cred, ino cfs.Ino, flags int) (openFile, error)
	OpenAt(ctx context.Context, cred cfs.Cred, dir cfs.Ino, name string, flags int) (openFile, error)
}

// openFile is a descriptor. See simkernel.File.
type openFile interface {
	Ino() cfs.Ino
	Attr(ctx context.Context) (cfs.Attr, error)
	ReadAt(ctx context.Context, p []byte, off uint64) (int, error)
	WriteAt(ctx context.Context, p []byte, off uint64) (int, error)
	CopyRange(ctx context.Context, dst openFile, off, dstOff, n uint64) (uint64, error)
	SetLock(ctx context.Context, l cfs.Lock, wait bool) error
	Sync(ctx context.Context) error
	Close(ctx context.Context) error
}

// kernelFS is a FUSE mount.
type kernelFS struct{ *simkernel.Kernel }

type kernelFile struct{ *simkernel.File }

func (k kernelFS) Open(ctx context.Context, cred cfs.Cred, ino cfs.Ino, flags int) (openFile, error) {
	f, err := k.Kernel.Open(ctx, cred, ino, flags)
	return kernelFile{f}, err
}

func (k kernelFS) OpenAt(ctx context.Context, cred cfs.Cred, dir cfs.Ino, name string, flags int) (openFile, error) {
	f, err := k.Kernel.OpenAt(ctx, cred, dir, name, flags)
	return kernelFile{f}, err
}

func (f kernelFile) CopyRange(ctx context.Context, dst openFile, off, dstOff, n uint64) (uint64, error) {
	return f.File.CopyRange(ctx, dst.(kernelFile).File, off, dstOff, n)
}

// libraryFS is the layer below the SDK and the gateways.
type libraryFS struct {
	*vfs.FS
	client *client.Client
}

type libraryFile struct {
	*vfs.File
	ino cfs.Ino
}

func (f libraryFile) Ino() cfs.Ino { return f.ino }

func errorOf(_ any, err error) error { return err }

func (l libraryFS) SetAttr(ctx context.Context, cred cfs.Cred, ino cfs.Ino, mask cfs.SetMask, to cfs.Attr) error {
	return errorOf(l.FS.SetAttr(ctx, cred, ino, mask, to))
}

func (l libraryFS) Mkdir(ctx context.Context, cred cfs.Cred, dir cfs.Ino, name string, mode uint32) (cfs.Ino, error) {
	made, err := l.FS.Mkdir(ctx, cred, dir, name, mode)
	return made.Attr.Ino, err
}

func (l libraryFS) Symlink(ctx context.Context, cred cfs.Cred, dir cfs.Ino, name, target string) error {
	return errorOf(l.FS.Symlink(ctx, cred, dir, name, target))
}

func (l libraryFS) Link(ctx context.Context, cred cfs.Cred, ino, dir cfs.Ino, name string) error {
	return errorOf(l.FS.Link(ctx, cred, ino, dir, name))
}

func (l libraryFS) Unlink(ctx context.Context, cred cfs.Cred, dir cfs.Ino, name string) error {
	return errorOf(l.FS.Unlink(ctx, cred, dir, name))
}

func (l libraryFS) Rmdir(ctx context.Context, cred cfs.Cred, dir cfs.Ino, name string) error {
	return errorOf(l.FS.Rmdir(ctx, cred, dir, name))
}

func (l libraryFS) Rename(ctx context.Context, cred cfs.Cred, dir cfs.Ino, name string, newDir cfs.Ino, newName string, flags uint32) error {
	opts := vfs.RenameOptions{Exchange: flags == cfs.RenameExchange, NoReplace: flags == cfs.RenameNoreplace}
	return errorOf(l.FS.Rename(ctx, cred, dir, name, newDir, newName, opts))
}

func (l libraryFS) ReadDir(ctx context.Context, cred cfs.Cred, dir cfs.Ino) (all []cfs.Dirent, _ error) {
	for e, err := range l.FS.ReadDir(ctx, cred, dir, "") {
		if err != nil {
			return nil, err
		}
		all = append(all, e)
	}
	return all, nil
}

func (l libraryFS) SyncDir(ctx context.Context, dir cfs.Ino) error { return l.client.SyncDir(ctx, dir) }

func (l libraryFS) Open(ctx context.Context, cred cfs.Cred, ino cfs.Ino, flags int) (openFile, error) {
	f, err := l.FS.Open(ctx, cred, ino, flags)
	return libraryFile{f, ino}, err
}

func (l libraryFS) OpenAt(ctx context.Context, cred cfs.Cred, dir cfs.Ino, name string, flags int) (f openFile, err error) {
	if flags&os.O_CREATE != 0 {
		f, made, err := l.Create(ctx, cred, dir, name, 0o644, flags)
		return libraryFile{f, made.Attr.Ino}, err
	}
	for range 3 { // The inode is stale if it was replaced after the lookup.
		var attr cfs.Attr
		if attr, err = l.Lookup(ctx, cred, dir, name); err == nil {
			f, err = l.Open(ctx, cred, attr.Ino, flags)
		}
		if cfs.KindOf(err) != cfs.Stale {
			break
		}
	}
	return f, err
}

func (f libraryFile) CopyRange(ctx context.Context, dst openFile, off, dstOff, n uint64) (uint64, error) {
	return f.File.CopyRange(ctx, dst.(libraryFile).File, off, dstOff, n)
}
