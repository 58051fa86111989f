package hostfs

import (
	"io"
	"io/fs"
	"strings"
	"sync"
)

// FS is a file system that can be mounted. It has no symbolic links, and receives whole paths.
type FS interface {
	OpenFile(path string, flag int, perm fs.FileMode) (File, error)
	ReadDir(path string) ([]fs.DirEntry, error)
	Mkdir(path string, perm fs.FileMode) error
	Remove(path string) error
	Rename(from, to string) error
	Link(from, to string) error
	// Space returns the free and the total bytes.
	Space() (free, total uint64)
}

// File is an open file or directory: an *os.File, or one of a mounted file system.
type File interface {
	fs.File
	io.Writer
	io.ReaderAt
	io.WriterAt
	Name() string
	Sync() error
}

var mounts sync.Map // FS by top-level directory

// Mount puts fsys on the top-level directory dir, in place of any earlier mount.
func Mount(dir string, fsys FS) (unmount func()) {
	mounts.Store(topLevel(dir), fsys)
	return func() { mounts.Delete(topLevel(dir)) }
}

// Mounted returns the mounted file system that holds path, or nil for the operating system's.
func Mounted(path string) FS {
	mounted, _ := mounts.Load(topLevel(path))
	fsys, _ := mounted.(FS)
	return fsys
}

// AnyMounted reports whether a file system is mounted, which means that a simulation is running.
func AnyMounted() bool {
	for range mounts.Range {
		return true
	}
	return false
}

// topLevel returns the first element of an absolute path, and "" for a relative one.
func topLevel(path string) string {
	rest, absolute := strings.CutPrefix(path, "/")
	if !absolute {
		return ""
	}
	top, _, _ := strings.Cut(rest, "/")
	return top
}
