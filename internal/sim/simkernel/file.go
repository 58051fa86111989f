package simkernel

import (
	"context"
	"syscall"
	"time"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/perm"
)

// File is the only descriptor of a process.
type File struct {
	k     *Kernel
	inode *inode
	cred  cfs.Cred
	flags uint32
	open  gofuse.OpenOut
	owner uint64 // of its locks

	closed    bool
	refs      int    // the descriptor, and the calls and READs in flight
	nextRead  uint64 // the offset that continues the last read
	readAhead uint64 // in bytes
	writeEnd  uint64 // see Offset
}

// Open is open_by_handle_at(2).
func (k *Kernel) Open(ctx context.Context, cred cfs.Cred, id cfs.Ino, flags int) (f *File, err error) {
	err = k.runOn(ctx, cred, id, func(t *thread, n *inode) error {
		f, err = t.open(n, uint32(flags))
		return err
	})
	return f, err
}

// OpenAt is openat(2). A new file gets the mode 0644.
func (k *Kernel) OpenAt(ctx context.Context, cred cfs.Cred, dir cfs.Ino, name string, flags int) (f *File, err error) {
	err = k.runIn(ctx, cred, dir, func(t *thread, dir *inode) error {
		var n *inode
		if flags&syscall.O_CREAT != 0 {
			f, n, err = t.create(dir, name, uint32(flags))
		} else {
			n, err = t.resolve(dir, name)
		}
		if f == nil && err == nil {
			f, err = t.open(n, uint32(flags))
		}
		return err
	})
	return f, err
}

// create returns a new open file, or the inode that already has the name.
func (t *thread) create(dir *inode, name string, flags uint32) (*File, *inode, error) {
	defer t.lock(dir)()
	d, err := t.lookupLocked(dir, name, flags&syscall.O_EXCL != 0)
	switch {
	case err != nil:
		return nil, nil, err
	case d.inode != nil && flags&syscall.O_EXCL != 0:
		return nil, nil, syscall.EEXIST
	case d.inode != nil:
		return nil, d.inode, nil
	}
	var out gofuse.CreateOut
	n, err := t.createLocked(d, func(h gofuse.InHeader, entry *gofuse.EntryOut) gofuse.Status {
		status := t.fs.Create(t.killed, &gofuse.CreateIn{InHeader: h, Flags: flags, Mode: cfs.ModeRegular | 0o644}, name, &out)
		*entry = out.EntryOut
		return status
	})
	if err != nil {
		return nil, nil, err
	}
	return t.newFile(n, flags, out.OpenOut), nil, nil
}

// largeFile is the kernel's O_LARGEFILE on amd64, which it adds to each open.
const largeFile = 0x8000

func (t *thread) open(n *inode, flags uint32) (*File, error) {
	if n.attr.IsDir() {
		return nil, syscall.EISDIR
	}
	want := [...]uint32{perm.Read, perm.Write, perm.Read | perm.Write}[flags&syscall.O_ACCMODE]
	if err := t.permit(n, want); err != nil {
		return nil, err
	}
	var out gofuse.OpenOut
	err := t.request("OPEN", n.id, func(h gofuse.InHeader) gofuse.Status {
		return t.fs.Open(t.killed, &gofuse.OpenIn{InHeader: h, Flags: flags&^syscall.O_CREAT | largeFile}, &out)
	})
	if err != nil {
		return nil, err
	}
	if flags&syscall.O_TRUNC != 0 {
		t.supersede(n, attrSize|attrTimes)
		n.attr.Size, n.truncated = 0, n.version
	}
	return t.newFile(n, flags, out), nil
}

func (t *thread) newFile(n *inode, flags uint32, out gofuse.OpenOut) *File {
	n.files++
	if flags&syscall.O_TRUNC != 0 || out.OpenFlags&gofuse.FOPEN_KEEP_CACHE == 0 {
		t.dropPages(n, 0, endOfFile)
	}
	flags &^= syscall.O_CREAT | syscall.O_EXCL | syscall.O_TRUNC
	return &File{k: t.Kernel, inode: n, cred: t.cred, flags: flags, open: out, owner: uint64(t.tid), refs: 1}
}

// Ino returns the file's inode number without a request.
func (f *File) Ino() cfs.Ino { return f.inode.id }

func (f *File) direct() bool { return f.open.OpenFlags&gofuse.FOPEN_DIRECT_IO != 0 }

// run calls body on a new thread, unless the descriptor is closed.
func (f *File) run(ctx context.Context, body func(*thread) error) error {
	return f.k.run(ctx, f.cred, func(t *thread) error {
		if f.closed {
			return syscall.EBADF
		}
		f.refs++
		defer f.unref(t)
		return body(t)
	})
}

func (f *File) unref(t *thread) {
	if f.refs--; f.refs == 0 {
		f.inode.files--
		t.release(f.inode, f.open.Fh, func(in *gofuse.ReleaseIn) { t.fs.Release(nil, in) })
	}
}

// release sends RELEASE or RELEASEDIR, which later requests can overtake.
func (t *thread) release(n *inode, fh uint64, handler func(*gofuse.ReleaseIn)) {
	delay := t.pickDelay(t.cfg.ReplyDelay)
	t.async(func(t *thread) {
		_ = t.request("RELEASE", n.id, func(h gofuse.InHeader) gofuse.Status { // It fails after Unmount.
			time.Sleep(delay)
			handler(&gofuse.ReleaseIn{InHeader: h, Fh: fh})
			return gofuse.OK
		})
	})
}

// Close is close(2).
func (f *File) Close(ctx context.Context) error {
	return f.run(ctx, func(t *thread) error {
		f.closed = true
		defer f.unref(t)
		return f.flush(t)
	})
}

// CloseDuplicate is dup(2), and close(2) of the new descriptor. The file stays open.
func (f *File) CloseDuplicate(ctx context.Context) error { return f.run(ctx, f.flush) }

func (f *File) flush(t *thread) error {
	if f.open.OpenFlags&gofuse.FOPEN_NOFLUSH != 0 {
		return nil
	}
	return t.request("FLUSH", f.inode.id, func(h gofuse.InHeader) gofuse.Status {
		return t.fs.Flush(t.killed, &gofuse.FlushIn{InHeader: h, Fh: f.open.Fh, LockOwner: f.owner})
	})
}

// Attr is fstat(2).
func (f *File) Attr(ctx context.Context) (cfs.Attr, error) { return f.k.GetAttr(ctx, f.inode.id) }

// Sync is fsync(2).
func (f *File) Sync(ctx context.Context) error {
	return f.run(ctx, func(t *thread) error {
		defer t.lock(f.inode)()
		return t.request("FSYNC", f.inode.id, func(h gofuse.InHeader) gofuse.Status {
			return t.fs.Fsync(t.killed, &gofuse.FsyncIn{InHeader: h, Fh: f.open.Fh})
		})
	})
}

// SetLock is F_SETLK or F_SETLKW with the type and the range of l.
func (f *File) SetLock(ctx context.Context, l cfs.Lock, wait bool) error {
	kind := [...]uint32{cfs.LockNone: syscall.F_UNLCK, cfs.LockRead: syscall.F_RDLCK, cfs.LockWrite: syscall.F_WRLCK}[l.Type]
	return f.run(ctx, func(t *thread) error {
		handler := t.fs.SetLk
		if wait {
			handler = t.fs.SetLkw
		}
		return t.request("SETLK", f.inode.id, func(h gofuse.InHeader) gofuse.Status {
			return handler(t.killed, &gofuse.LkIn{InHeader: h, Fh: f.open.Fh, Owner: f.owner, Lk: gofuse.FileLock{Start: l.Start, End: l.End, Typ: kind}})
		})
	})
}
