package sdk

import (
	"cmp"
	"context"
	"errors"
	"io"
	"io/fs"
	"os"
	"path"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/vfs"
)

var errWriteAtInAppendMode = errors.New("WriteAt is not allowed on a file opened with O_APPEND")

// File is an open file or directory. It is safe for concurrent use, and calls of ReadAt and WriteAt
// run in parallel. Its methods use the context with which it was opened.
type File struct {
	c      *Client
	ctx    context.Context
	name   string
	flag   int
	file   *vfs.File // nil for a directory
	dir    cfs.Ino   // 0 for a regular file
	closed atomic.Bool

	mu      sync.Mutex // held across the calls that use the position
	off     int64
	after   string       // the last name fetched from the directory
	pending []cfs.Dirent // fetched, but not yet returned
	synced  time.Time    // earlier losses of directory changes have been reported
}

var (
	_ fs.ReadDirFile     = (*File)(nil)
	_ io.ReadWriteSeeker = (*File)(nil)
	_ io.ReaderAt        = (*File)(nil)
	_ io.WriterAt        = (*File)(nil)
)

// Name returns the path with which the file was opened.
func (f *File) Name() string { return f.name }

// checkIO returns an error unless f is an open regular file and off is a valid offset.
func (f *File) checkIO(op string, off int64) error {
	var err error
	switch {
	case f.closed.Load():
		err = fs.ErrClosed
	case f.file == nil:
		err = syscall.EISDIR
	case off < 0:
		err = syscall.EINVAL
	}
	return pathError(op, f.name, err)
}

// ReadAt implements io.ReaderAt.
func (f *File) ReadAt(p []byte, off int64) (int, error) {
	if err := f.checkIO("read", off); err != nil || len(p) == 0 {
		return 0, err
	}
	n, err := f.file.ReadAt(f.ctx, p, uint64(off))
	return f.readResult(p, n, err)
}

// readResult converts the result of a read into p to that of io.ReaderAt.
func (f *File) readResult(p []byte, n int, err error) (int, error) {
	if err == nil && n < len(p) {
		return n, io.EOF
	}
	return n, pathError("read", f.name, err)
}

// Read implements io.Reader.
func (f *File) Read(p []byte) (int, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	n, err := f.ReadAt(p, f.off)
	if f.off += int64(n); n > 0 && err == io.EOF {
		err = nil
	}
	return n, err
}

// WriteAt implements io.WriterAt.
func (f *File) WriteAt(p []byte, off int64) (int, error) {
	if f.flag&os.O_APPEND != 0 {
		return 0, pathError("write", f.name, errWriteAtInAppendMode)
	}
	return f.write(p, off)
}

func (f *File) write(p []byte, off int64) (int, error) {
	if err := f.checkIO("write", off); err != nil {
		return 0, err
	}
	n, err := f.file.WriteAt(f.ctx, p, uint64(off))
	return n, pathError("write", f.name, err)
}

// Write implements io.Writer. The data is buffered until Sync or Close, or for a few seconds.
func (f *File) Write(p []byte) (int, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	n, err := f.write(p, f.off)
	if f.off += int64(n); n > 0 && f.flag&os.O_APPEND != 0 {
		a, statErr := f.attr()
		f.off, err = int64(a.Size), cmp.Or(err, pathError("write", f.name, statErr))
	}
	return n, err
}

// Seek implements io.Seeker. A directory can only be rewound to its start.
func (f *File) Seek(offset int64, whence int) (int64, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.dir != 0 && offset == 0 && whence == io.SeekStart && !f.closed.Load() {
		f.after, f.pending = "", nil
		return 0, nil
	}
	switch whence {
	case io.SeekStart:
	case io.SeekCurrent:
		offset += f.off
	case io.SeekEnd:
		a, err := f.attr()
		if err != nil {
			return 0, pathError("seek", f.name, err)
		}
		offset += int64(a.Size)
	default:
		return 0, pathError("seek", f.name, syscall.EINVAL)
	}
	if err := f.checkIO("seek", offset); err != nil {
		return 0, err
	}
	f.off = offset
	return offset, nil
}

func (f *File) attr() (cfs.Attr, error) {
	switch {
	case f.closed.Load():
		return cfs.Attr{}, fs.ErrClosed
	case f.file == nil:
		return f.c.vfs.GetAttr(f.ctx, f.dir)
	}
	return f.file.Attr(f.ctx)
}

// Stat describes the file. The result's Sys method returns a *cfs.Attr.
func (f *File) Stat() (fs.FileInfo, error) {
	a, err := f.attr()
	if err != nil {
		return nil, pathError("stat", f.name, err)
	}
	return &fileInfo{path.Base(f.name), a}, nil
}

// Truncate sets the size of the file. It does not change the position.
func (f *File) Truncate(size int64) error {
	if err := f.checkIO("truncate", size); err != nil {
		return err
	}
	return pathError("truncate", f.name, f.file.Truncate(f.ctx, uint64(size)))
}

// Sync makes the file's data, or the directory's entries, durable.
func (f *File) Sync() error {
	switch {
	case f.closed.Load():
		return pathError("sync", f.name, fs.ErrClosed)
	case f.file == nil:
		return pathError("sync", f.name, f.syncDir())
	}
	return pathError("sync", f.name, f.file.Sync(f.ctx))
}

// Close closes the file, even if it returns an error. It first makes written data durable, unless
// the client has WriteBehind set.
func (f *File) Close() error {
	if f.closed.Swap(true) {
		return pathError("close", f.name, fs.ErrClosed)
	}
	if f.file == nil {
		return nil
	}
	var err error
	if f.flag&syscall.O_ACCMODE != os.O_RDONLY && !f.c.writeBehind {
		err = f.file.Sync(f.ctx)
	}
	return pathError("close", f.name, cmp.Or(err, f.file.Close(f.ctx)))
}
