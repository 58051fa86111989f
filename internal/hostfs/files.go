package hostfs

import (
	"errors"
	"io"
	"io/fs"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
)

// SyncData is fdatasync(2).
func SyncData(f File) error {
	if f, ok := f.(*os.File); ok {
		return syscall.Fdatasync(int(f.Fd()))
	}
	return f.Sync()
}

// Flock is flock(2). The operation must include LOCK_NB.
func Flock(f File, how int) error {
	switch f := f.(type) {
	case *os.File:
		return syscall.Flock(int(f.Fd()), how)
	case interface{ Flock(int) error }:
		return f.Flock(how)
	}
	return syscall.ENOLCK
}

func wrap(f *os.File, err error) (File, error) {
	if err != nil {
		return nil, err
	}
	return f, nil
}

// OpenFile is like os.OpenFile.
func OpenFile(path string, flag int, perm fs.FileMode) (File, error) {
	if m := Mounted(path); m != nil {
		return m.OpenFile(path, flag, perm)
	}
	return wrap(os.OpenFile(path, flag, perm))
}

// Open is like os.Open.
func Open(path string) (File, error) { return OpenFile(path, os.O_RDONLY, 0) }

// Create is like os.Create.
func Create(path string) (File, error) {
	return OpenFile(path, os.O_RDWR|os.O_CREATE|os.O_TRUNC, 0o666)
}

// CreateTemp is like os.CreateTemp. The pattern must contain one "*".
func CreateTemp(dir, pattern string) (File, error) {
	if Mounted(dir) == nil {
		return wrap(os.CreateTemp(dir, pattern))
	}
	name := strings.Replace(pattern, "*", strconv.Itoa(rand.Int()), 1)
	return OpenFile(filepath.Join(dir, name), os.O_RDWR|os.O_CREATE|os.O_EXCL, 0o600)
}

// ReadFile is like os.ReadFile.
func ReadFile(path string) ([]byte, error) {
	if Mounted(path) == nil {
		return os.ReadFile(path)
	}
	f, err := Open(path)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	return io.ReadAll(f)
}

// Stat is like os.Stat.
func Stat(path string) (fs.FileInfo, error) {
	if Mounted(path) == nil {
		return os.Stat(path)
	}
	f, err := Open(path)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	return f.Stat()
}

// Lstat is like os.Lstat.
func Lstat(path string) (fs.FileInfo, error) {
	if Mounted(path) == nil {
		return os.Lstat(path)
	}
	return Stat(path)
}

// ReadDir is like os.ReadDir.
func ReadDir(path string) ([]fs.DirEntry, error) {
	if m := Mounted(path); m != nil {
		return m.ReadDir(path)
	}
	return os.ReadDir(path)
}

// Mkdir is like os.Mkdir.
func Mkdir(path string, perm fs.FileMode) error {
	if m := Mounted(path); m != nil {
		return m.Mkdir(path, perm)
	}
	return os.Mkdir(path, perm)
}

// Remove is like os.Remove.
func Remove(path string) error {
	if m := Mounted(path); m != nil {
		return m.Remove(path)
	}
	return os.Remove(path)
}

// Rename is like os.Rename.
func Rename(from, to string) error {
	if m := Mounted(from); m != nil {
		return m.Rename(from, to)
	}
	return os.Rename(from, to)
}

// Link is like os.Link.
func Link(from, to string) error {
	if m := Mounted(from); m != nil {
		return m.Link(from, to)
	}
	return os.Link(from, to)
}

// MkdirAll is like os.MkdirAll.
func MkdirAll(path string, perm fs.FileMode) error {
	if Mounted(path) == nil {
		return os.MkdirAll(path, perm)
	}
	if info, err := Stat(path); err == nil && info.IsDir() {
		return nil
	}
	if err := MkdirAll(filepath.Dir(filepath.Clean(path)), perm); err != nil {
		return err
	}
	return Mkdir(path, perm)
}

// RemoveAll is like os.RemoveAll.
func RemoveAll(path string) error {
	if Mounted(path) == nil {
		return os.RemoveAll(path)
	}
	entries, _ := ReadDir(path) // If path is not a directory, Remove handles it.
	for _, e := range entries {
		if err := RemoveAll(filepath.Join(path, e.Name())); err != nil {
			return err
		}
	}
	if err := Remove(path); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}

// Space returns the bytes that an ordinary user may still allocate on the file system of path, and
// its size.
func Space(path string) (free, total uint64, err error) {
	if m := Mounted(path); m != nil {
		free, total = m.Space()
		return free, total, nil
	}
	var s syscall.Statfs_t
	err = syscall.Statfs(path, &s)
	return s.Bavail * uint64(s.Bsize), s.Blocks * uint64(s.Bsize), err
}

// Allocate gives a file n bytes of the disk, without changing its size.
func Allocate(f File, n int64) error {
	switch f := f.(type) {
	case *os.File:
		const keepSize = 1 // FALLOC_FL_KEEP_SIZE
		return syscall.Fallocate(int(f.Fd()), keepSize, 0, n)
	case interface{ Allocate(int64) error }:
		return f.Allocate(n)
	}
	return syscall.EOPNOTSUPP
}
