package simfs

import (
	"io"
	"io/fs"
	"path/filepath"
	"slices"
	"syscall"
	"time"
)

// sectorBytes is the unit that a power cut does not tear.
const sectorBytes = 512

// file implements hostfs.File.
type file struct {
	fs       *FS
	node     *inode
	path     string
	writable bool
	closed   bool
	pos      int64
}

// do calls fn under the lock, if the file is open.
func (f *file) do(op string, fn func() error) error {
	f.fs.mu.Lock()
	defer f.fs.mu.Unlock()
	err := fs.ErrClosed
	if !f.closed {
		err = fn()
	}
	if err != nil {
		return &fs.PathError{Op: op, Path: f.path, Err: err}
	}
	return nil
}

func (f *file) Name() string { return f.path }

func (f *file) ReadAt(p []byte, off int64) (n int, err error) {
	err = f.do("read", func() error {
		if f.node.mode.IsDir() {
			return syscall.EISDIR
		}
		n = copy(p, f.node.data[min(int(off), len(f.node.data)):])
		return nil
	})
	if err == nil && n < len(p) {
		err = io.EOF
	}
	return n, err
}

func (f *file) Read(p []byte) (int, error) {
	n, err := f.ReadAt(p, f.pos)
	if f.pos += int64(n); n > 0 {
		err = nil
	}
	return n, err
}

func (f *file) WriteAt(p []byte, off int64) (n int, err error) {
	err = f.do("write", func() error {
		if !f.writable {
			return syscall.EBADF
		}
		if growth := off + int64(len(p)-len(f.node.data)); growth > 0 && growth > f.fs.free() {
			f.fs.refused = true
			return syscall.ENOSPC
		}
		n = f.node.write(p, int(off))
		return nil
	})
	return n, err
}

func (n *inode) write(p []byte, off int) int {
	end := off + len(p)
	for at := off - off%sectorBytes; at < min(end, n.syncedBytes); at += sectorBytes {
		if n.overwritten[at] == nil {
			n.overwritten[at] = slices.Clone(n.data[at:min(at+sectorBytes, n.syncedBytes)])
		}
	}
	if end > cap(n.data) {
		n.data = slices.Grow(n.data, max(len(n.data), end-len(n.data))) // append would copy more often.
	}
	n.data, n.mtime = append(n.data, make([]byte, max(0, end-len(n.data)))...), time.Now()
	return copy(n.data[off:], p)
}

func (f *file) Write(p []byte) (int, error) {
	n, err := f.WriteAt(p, f.pos)
	f.pos += int64(n)
	return n, err
}

func (f *file) Sync() error {
	if f.fs.BeforeSync != nil {
		f.fs.BeforeSync(f.path)
	}
	return f.do("sync", func() error {
		f.node.markSynced()
		for i, c := range slices.Backward(f.fs.journal) {
			if slices.ContainsFunc(c, func(e entry) bool { return e.dir == f.node }) {
				f.fs.journal = f.fs.journal[i+1:]
				break
			}
		}
		return nil
	})
}

func (n *inode) markSynced() {
	n.syncedBytes = len(n.data)
	clear(n.overwritten)
}

// Flock treats every lock as exclusive.
func (f *file) Flock(int) error {
	return f.do("flock", func() error {
		if other := f.node.locker; other != nil && other != f && !other.closed {
			return syscall.EWOULDBLOCK
		}
		f.node.locker = f
		return nil
	})
}

func (f *file) Close() error {
	return f.do("close", func() error {
		f.closed = true
		return nil
	})
}

func (f *file) Stat() (info fs.FileInfo, err error) {
	err = f.do("stat", func() error {
		info = f.node.info(filepath.Base(f.path))
		return nil
	})
	return info, err
}

func (n *inode) info(name string) fileInfo {
	return fileInfo{name, int64(len(n.data)), n.mode, n.mtime}
}

type fileInfo struct {
	name  string
	size  int64
	mode  fs.FileMode
	mtime time.Time
}

func (i fileInfo) Name() string       { return i.name }
func (i fileInfo) Size() int64        { return i.size }
func (i fileInfo) Mode() fs.FileMode  { return i.mode }
func (i fileInfo) ModTime() time.Time { return i.mtime }
func (i fileInfo) IsDir() bool        { return i.mode.IsDir() }
func (i fileInfo) Sys() any           { return nil }

// Allocate implements hostfs.Allocate.
func (f *file) Allocate(n int64) error {
	return f.do("fallocate", func() error {
		if n-f.node.allocated > f.fs.free() {
			return syscall.ENOSPC
		}
		f.node.allocated = n
		return nil
	})
}
