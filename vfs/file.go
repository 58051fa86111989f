package vfs

import (
	"cmp"
	"context"
	"errors"
	"os"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client"
	"github.com/claudefs/claudefs/perm"
)

// clientFlags are the open flags that the client implements.
const clientFlags = syscall.O_ACCMODE | os.O_APPEND | os.O_SYNC | syscall.O_DSYNC

// maxCreateRetries bounds how often Create starts over because another client has deleted the file
// that it found.
const maxCreateRetries = 8

// File is an open regular file. Its open mode decides what it may do, whatever happens to the
// file's permissions later. It stays usable after the file's last name is removed.
type File struct {
	fs     *FS
	file   *client.File
	ino    cfs.Ino
	cred   cfs.Cred
	mode   uint32 // perm.Read, perm.Write or both
	closed atomic.Bool
	synced atomic.Pointer[time.Time] // earlier losses of its name have been reported

	// unprivileged is set while the file has no name and no set-ID bits, so a write has no
	// privileges to clear.
	unprivileged atomic.Bool
}

func (fs *FS) newFile(file *client.File, ino cfs.Ino, cred cfs.Cred, flags int, opened time.Time) *File {
	f := &File{fs: fs, file: file, ino: ino, cred: cred, mode: openMode(flags)}
	f.synced.Store(&opened)
	return f
}

// openMode returns the permissions that the access mode in flags grants, or 0 if it is invalid.
func openMode(flags int) uint32 {
	return [...]uint32{os.O_RDONLY: perm.Read, os.O_WRONLY: perm.Write, os.O_RDWR: perm.Read | perm.Write, 3: 0}[flags&syscall.O_ACCMODE]
}

// checkRegular rejects I/O on anything but a regular file.
func checkRegular(op string, a *cfs.Attr) error { return checkSize(op, a, 0) }

// Open opens a regular file. flags are an access mode and any of O_APPEND, O_TRUNC, O_SYNC and
// O_DSYNC. Others are ignored.
func (fs *FS) Open(ctx context.Context, cred cfs.Cred, ino cfs.Ino, flags int) (*File, error) {
	a, err := fs.attr(ctx, ino)
	if err != nil {
		return nil, err
	}
	return fs.open(ctx, fs.begin(cred), &a, flags)
}

func (fs *FS) open(ctx context.Context, cred cfs.Cred, a *cfs.Attr, flags int) (*File, error) {
	const op = "open"
	want := openMode(flags)
	if want == 0 {
		return nil, fail(op, cfs.Invalid)
	}
	if flags&os.O_TRUNC != 0 {
		want |= perm.Write
	}
	err := checkRegular(op, a)
	if err == nil && want&perm.Write != 0 {
		err = fs.checkWritable(op, a.Ino)
	}
	if err == nil {
		err = fs.check(ctx, op, cred, a, want)
	}
	if err != nil {
		return nil, err
	}
	file, err := fs.c.Open(ctx, a.Ino, flags&clientFlags)
	if err != nil {
		return nil, err
	}
	if flags&os.O_TRUNC != 0 {
		if _, err := fs.setAttr(ctx, cred, a, cfs.SetSize, cfs.Attr{}); err != nil {
			return nil, cmp.Or(err, file.Close(ctx))
		}
	}
	return fs.newFile(file, a.Ino, cred, flags, time.Now()), nil
}

// Create opens the regular file of a name, and creates it if the name does not exist. With O_EXCL
// in flags, it must not exist. The creator gets the requested access whatever mode is. If the name
// is a symbolic link, Create returns cfs.Exists without following it.
func (fs *FS) Create(ctx context.Context, cred cfs.Cred, dir cfs.Ino, name string, mode uint32, flags int) (f *File, r Result, err error) {
	if openMode(flags) == 0 {
		return nil, r, fail("open", cfs.Invalid)
	}
	cred = fs.begin(cred)
	if flags&os.O_EXCL == 0 {
		ctx = context.WithValue(ctx, client.Unclaimed{}, true)
	}
	for try, start := 0, time.Now(); ; try++ {
		var a cfs.Attr
		if a, err = fs.newInode(ctx, cred, dir, name, cfs.ModeRegular|mode&cfs.ModePerm, 0, ""); err == nil {
			f = fs.newFile(fs.c.OpenNew(a, flags&clientFlags), a.Ino, cred, flags, start)
			return f, Result{Attr: fs.export.callerAttr(a), Dir: fs.dirAttr(ctx, dir)}, nil
		}
		if !errors.Is(err, cfs.Exists) || flags&os.O_EXCL != 0 {
			return nil, r, err
		}
		f, r, err = fs.openExisting(ctx, cred, dir, name, flags)
		if k := cfs.KindOf(err); k != cfs.NotFound && k != cfs.Stale || try == maxCreateRetries {
			return f, r, err
		}
	}
}

func (fs *FS) openExisting(ctx context.Context, cred cfs.Cred, dir cfs.Ino, name string, flags int) (*File, Result, error) {
	a, err := fs.entry(ctx, dir, name)
	if err != nil {
		return nil, Result{}, err
	}
	if !a.IsRegular() && !a.IsDir() {
		return nil, Result{}, fail("create", cfs.Exists)
	}
	f, err := fs.open(ctx, cred, &a, flags)
	if err != nil {
		return nil, Result{}, err
	}
	if a, err = f.Attr(ctx); err != nil {
		return nil, Result{}, cmp.Or(err, f.Close(ctx))
	}
	return f, Result{Attr: a, Dir: fs.dirAttr(ctx, dir)}, nil
}

// checkMode returns cfs.Closed, which is EBADF, unless the file is open with the wanted access.
func (f *File) checkMode(op string, want uint32) error {
	switch {
	case f.closed.Load():
		return cfs.E(op, cfs.Closed, os.ErrClosed)
	case f.mode&want == want:
		return nil
	case want == perm.Read:
		return cfs.Errorf(op, cfs.Closed, "the file is not open for reading")
	}
	return cfs.Errorf(op, cfs.Closed, "the file is not open for writing")
}

// Attr returns the file's attributes.
func (f *File) Attr(ctx context.Context) (cfs.Attr, error) {
	if err := f.checkMode("get attributes", 0); err != nil {
		return cfs.Attr{}, err
	}
	a, err := f.file.Attr(ctx)
	if err != nil {
		return cfs.Attr{}, err
	}
	return f.fs.export.callerAttr(a), nil
}

// ReadAt reads into p from off. It returns fewer bytes, and no error, only at the end of the file.
func (f *File) ReadAt(ctx context.Context, p []byte, off uint64) (int, error) {
	if err := f.checkMode("read", perm.Read); err != nil {
		return 0, err
	}
	n, err := f.file.Read(ctx, p, off)
	f.fs.users.Op(f.cred.UID)
	f.fs.users.Read(f.cred.UID, n)
	return n, err
}

// Range is one read of ReadRanges, which sets N and Err as File.ReadAt returns them.
type Range struct {
	File *File
	Off  uint64
	Buf  []byte
	N    int
	Err  error
}

// ReadRanges reads all ranges concurrently; see client.Client.ReadRanges.
func (fs *FS) ReadRanges(ctx context.Context, ranges []*Range) {
	reads, allowed := make([]client.Range, 0, len(ranges)), make([]*Range, 0, len(ranges))
	for _, r := range ranges {
		if r.N, r.Err = 0, r.File.checkMode("read", perm.Read); r.Err == nil {
			reads, allowed = append(reads, client.Range{File: r.File.file, Off: r.Off, Buf: r.Buf}), append(allowed, r)
		}
	}
	fs.c.ReadRanges(ctx, reads)
	for i, r := range allowed {
		r.N, r.Err = reads[i].N, reads[i].Err
		fs.users.Op(r.File.cred.UID)
		fs.users.Read(r.File.cred.UID, r.N)
	}
}

// WriteAt writes p at off, or at the end if the file was opened with O_APPEND. The data is durable
// after Sync. A write by a user other than 0 clears the set-ID bits and file capabilities.
func (f *File) WriteAt(ctx context.Context, p []byte, off uint64) (int, error) {
	if err := f.checkMode("write", perm.Write); err != nil || len(p) == 0 {
		return 0, err
	}
	if f.cred.UID != 0 && !f.unprivileged.Load() {
		a := cfs.Attr{Ino: f.ino}
		setID, err := f.fs.c.HasSetID(ctx, f.ino) // Attr would recall other writers' range leases.
		if setID {
			a, err = f.file.Attr(ctx)
		}
		if err == nil {
			err = f.fs.dropPrivileges(ctx, f.cred, &a)
		}
		if err != nil {
			return 0, err
		}
	}
	n, err := f.file.Write(ctx, p, off)
	f.fs.users.Op(f.cred.UID)
	f.fs.users.Wrote(f.cred.UID, n)
	return n, err
}

// Truncate sets the size of a file that is open for writing.
func (f *File) Truncate(ctx context.Context, size uint64) error {
	if err := f.checkMode("truncate", perm.Write); err != nil {
		return err
	}
	a, err := f.file.Attr(ctx)
	if err == nil {
		err = f.fs.truncate(ctx, f.cred, &a, size)
	}
	if err != nil || !f.fs.export.Sync {
		return err
	}
	return f.file.Sync(ctx)
}

// Sync commits the file's data, attributes and name. It returns an error if a write to the file, or
// a change of its name, has been lost since the last Sync.
func (f *File) Sync(ctx context.Context) error {
	if err := f.checkMode("sync", 0); err != nil {
		return err
	}
	err := f.file.Sync(ctx)
	now := time.Now()
	return cmp.Or(err, f.fs.c.NamesLost(f.ino, *f.synced.Swap(&now)))
}

// Close closes the file, even if it returns an error. Like close(2), it does not wait until the
// data is durable.
func (f *File) Close(ctx context.Context) error {
	if f.closed.Swap(true) {
		return cfs.E("close", cfs.Closed, os.ErrClosed)
	}
	return f.file.Close(ctx)
}
