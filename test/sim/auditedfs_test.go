package sim

import (
	"context"
	"math/rand/v2"
	"os"

	"github.com/claudefs/claudefs/cfs"
)

// auditedFS tells a spaceAudit what each call needs. The calls that it leaves out only read, so
// their ENOSPC or EDQUOT is never explained.
type auditedFS struct {
	fileSystem
	audit *spaceAudit
}

type auditedFile struct {
	openFile
	audit *spaceAudit
}

// wrap returns fs, with its calls audited unless a is nil.
func (a *spaceAudit) wrap(fs fileSystem) fileSystem {
	if a == nil {
		return fs
	}
	return auditedFS{fs, a}
}

// unaudited returns the descriptor that the front end has opened.
func unaudited(f openFile) openFile {
	if audited, ok := f.(auditedFile); ok {
		return audited.openFile
	}
	return f
}

// newInode is the demand of a call that creates an inode. A quota without a free byte refuses it.
func newInode(call string, cred cfs.Cred, dir cfs.Ino) demand {
	return demand{call: call, ino: dir, creator: &cred, Room: cfs.Room{Bytes: 1, Inodes: 1}}
}

func newData(call string, ino cfs.Ino, bytes uint64) demand {
	return demand{call: call, ino: ino, Room: cfs.Room{Bytes: bytes}}
}

func acceptedData(call string, ino cfs.Ino) demand {
	return demand{call: call, ino: ino, accepted: true}
}

// noRoom is the demand of a call that reads, locks or removes.
func noRoom(call string, ino cfs.Ino) demand {
	return demand{call: call, ino: ino, usesReserve: true}
}

// opening is the demand of an open of an existing file.
func opening(ino cfs.Ino, flags int) demand {
	if flags&(os.O_WRONLY|os.O_RDWR) == 0 {
		return noRoom("open", ino)
	}
	return demand{call: "open for writing", ino: ino}
}

func (a auditedFS) SetAttr(ctx context.Context, cred cfs.Cred, ino cfs.Ino, mask cfs.SetMask, to cfs.Attr) error {
	d := demand{call: "setattr", ino: ino}
	if mask&cfs.SetSize != 0 && to.Size > 0 {
		d = newData("truncate", ino, 1)
	}
	return a.audit.check(d, func() error { return a.fileSystem.SetAttr(ctx, cred, ino, mask, to) })
}

func (a auditedFS) SetXattr(ctx context.Context, cred cfs.Cred, ino cfs.Ino, name string, value []byte, flags uint32) error {
	return a.audit.check(demand{call: "setxattr", ino: ino}, func() error { return a.fileSystem.SetXattr(ctx, cred, ino, name, value, flags) })
}

func (a auditedFS) Mkdir(ctx context.Context, cred cfs.Cred, dir cfs.Ino, name string, mode uint32) (made cfs.Ino, err error) {
	err = a.audit.check(newInode("mkdir", cred, dir), func() error {
		made, err = a.fileSystem.Mkdir(ctx, cred, dir, name, mode)
		return err
	})
	return made, err
}

func (a auditedFS) Symlink(ctx context.Context, cred cfs.Cred, dir cfs.Ino, name, target string) error {
	return a.audit.check(newInode("symlink", cred, dir), func() error { return a.fileSystem.Symlink(ctx, cred, dir, name, target) })
}

func (a auditedFS) Link(ctx context.Context, cred cfs.Cred, ino, dir cfs.Ino, name string) error {
	return a.audit.check(demand{call: "link", ino: dir}, func() error { return a.fileSystem.Link(ctx, cred, ino, dir, name) })
}

func (a auditedFS) Unlink(ctx context.Context, cred cfs.Cred, dir cfs.Ino, name string) error {
	return a.audit.check(noRoom("unlink", dir), func() error { return a.fileSystem.Unlink(ctx, cred, dir, name) })
}

func (a auditedFS) Rmdir(ctx context.Context, cred cfs.Cred, dir cfs.Ino, name string) error {
	return a.audit.check(noRoom("rmdir", dir), func() error { return a.fileSystem.Rmdir(ctx, cred, dir, name) })
}

func (a auditedFS) Rename(ctx context.Context, cred cfs.Cred, dir cfs.Ino, name string, newDir cfs.Ino, newName string, flags uint32) error {
	return a.audit.check(demand{call: "rename", ino: newDir}, func() error {
		return a.fileSystem.Rename(ctx, cred, dir, name, newDir, newName, flags)
	})
}

func (a auditedFS) SyncDir(ctx context.Context, dir cfs.Ino) error {
	return a.audit.check(acceptedData("fsync", dir), func() error { return a.fileSystem.SyncDir(ctx, dir) })
}

func (a auditedFS) Open(ctx context.Context, cred cfs.Cred, ino cfs.Ino, flags int) (openFile, error) {
	return a.open(opening(ino, flags), func() (openFile, error) { return a.fileSystem.Open(ctx, cred, ino, flags) })
}

func (a auditedFS) OpenAt(ctx context.Context, cred cfs.Cred, dir cfs.Ino, name string, flags int) (openFile, error) {
	d := opening(dir, flags)
	if flags&os.O_CREATE != 0 {
		d = newInode("create", cred, dir)
	}
	return a.open(d, func() (openFile, error) { return a.fileSystem.OpenAt(ctx, cred, dir, name, flags) })
}

func (a auditedFS) open(d demand, open func() (openFile, error)) (openFile, error) {
	f := auditedFile{audit: a.audit}
	err := a.audit.check(d, func() (err error) {
		f.openFile, err = open()
		return err
	})
	return f, err
}

func (f auditedFile) WriteAt(ctx context.Context, p []byte, off uint64) (n int, err error) {
	err = f.audit.check(newData("write", f.Ino(), uint64(len(p))), func() error {
		n, err = f.openFile.WriteAt(ctx, p, off)
		return err
	})
	return n, err
}

func (f auditedFile) CopyRange(ctx context.Context, dst openFile, off, dstOff, size uint64) (n uint64, err error) {
	err = f.audit.check(newData("copy", dst.Ino(), size), func() error {
		n, err = f.openFile.CopyRange(ctx, unaudited(dst), off, dstOff, size)
		return err
	})
	return n, err
}

func (f auditedFile) SetLock(ctx context.Context, l cfs.Lock, wait bool) error {
	return f.audit.check(noRoom("lock", f.Ino()), func() error { return f.openFile.SetLock(ctx, l, wait) })
}

func (f auditedFile) Sync(ctx context.Context) error {
	return f.audit.check(acceptedData("fsync", f.Ino()), func() error { return f.openFile.Sync(ctx) })
}

func (f auditedFile) Close(ctx context.Context) error {
	return f.audit.check(acceptedData("close", f.Ino()), func() error { return f.openFile.Close(ctx) })
}

// auditedStore is like auditedFS, for a gateway that serves one directory.
type auditedStore struct {
	objectStore
	audit *spaceAudit
	dir   cfs.Ino
}

func (s auditedStore) put(ctx context.Context, name string, data []byte, rng *rand.Rand) error {
	d := newInode("put", root, s.dir)
	d.Bytes = uint64(len(data))
	return s.audit.check(d, func() error { return s.objectStore.put(ctx, name, data, rng) })
}
