package kv

import (
	"io"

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
}

// fs is the disk as Pebble sees it.
func (r *room) fs(dir string) vfs.FS {
	return unlocked{vfs.OnDiskFull(fileSystemOf(dir), func() {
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
		return unix.ENOSPC
	default:
	}
	done := make(chan error, 1)
	go func() { done <- fn() }()
	select {
	case err := <-done:
		return err
	case <-r.full:
		return unix.ENOSPC
	}
}
