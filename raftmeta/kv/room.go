package kv

import (
	"errors"
	"io"
	"os"
	"path/filepath"
	"sync/atomic"

	"github.com/cockroachdb/pebble/v2/vfs"
	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/internal/hostfs"
)

// room stands between Pebble and a disk that has none. Pebble would try again for ever, while
// everybody who writes to it waits, and would end the process where its manifest finds no room. So the first write
// that finds none never returns, and no other begins after it: what was committed since the last flush is in the
// Raft log. Who waits for Pebble is told, and what he had begun is left behind.
type room struct {
	full chan struct{} // closed when there is none
	tell func()
	lost atomic.Pointer[error] // set if the directory is gone or read-only, which counts as no room
}

// cause returns why the store has stopped writing.
func (r *room) cause() error {
	if err := r.lost.Load(); err != nil {
		return *err
	}
	return unix.ENOSPC
}

// lossFS reports a directory that can take no more tables as a full disk. Pebble would retry the
// flush in a busy loop, and the store could never be closed.
type lossFS struct {
	vfs.FS
	dir  string
	room *room
}

// Create implements vfs.FS.
func (fs lossFS) Create(name string, category vfs.DiskWriteCategory) (vfs.File, error) {
	f, err := fs.FS.Create(name, category)
	lost := errors.Is(err, os.ErrNotExist) || errors.Is(err, os.ErrPermission) || errors.Is(err, unix.EROFS) || errors.Is(err, unix.ESTALE)
	if !lost || filepath.Dir(name) != fs.dir { // A checkpoint's failure is only its caller's.
		return f, err
	}
	fs.room.lost.CompareAndSwap(nil, &err)
	return nil, unix.ENOSPC
}

// fs is the disk as Pebble sees it.
func (r *room) fs(dir string) vfs.FS {
	return unlocked{vfs.OnDiskFull(lossFS{fileSystemOf(dir), filepath.Clean(dir), r}, func() {
		close(r.full)
		r.tell()
		select {}
	})}
}

// fileSystemOf returns the file system that holds dir: the operating system's, or a simulated one.
func fileSystemOf(dir string) vfs.FS {
	if m, ok := hostfs.Mounted(dir).(interface{ Pebble() vfs.FS }); ok {
		return m.Pebble()
	}
	return vfs.Default
}

// unlocked leaves locking to the owner of the directory above, since what is left behind would hold its lock.
type unlocked struct{ vfs.FS }

func (unlocked) Lock(string) (io.Closer, error) { return io.NopCloser(nil), nil }

// try runs what may write, or wait for those who do.
func (r *room) try(fn func() error) error {
	select {
	case <-r.full:
		return r.cause()
	default:
	}
	done := make(chan error, 1)
	go func() { done <- fn() }()
	select {
	case err := <-done:
		return err
	case <-r.full:
		return r.cause()
	}
}
