package simfs

import (
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/claudefs/claudefs/internal/hostfs"
)

// Pebble returns s with the interface that Pebble uses. s must be mounted.
func (s *FS) Pebble() vfs.FS { return pebbleFS{s} }

type pebbleFS struct{ *FS }

func (p pebbleFS) open(path string, flag int) (vfs.File, error) {
	f, err := p.OpenFile(path, flag, 0o600)
	if err != nil {
		return nil, err
	}
	return pebbleFile{f}, nil
}

func (p pebbleFS) Create(path string, _ vfs.DiskWriteCategory) (vfs.File, error) {
	_ = p.Remove(path) // If an old file remains, the exclusive open fails.
	return p.open(path, os.O_RDWR|os.O_CREATE|os.O_EXCL)
}

func (p pebbleFS) Open(path string, _ ...vfs.OpenOption) (vfs.File, error) {
	return p.open(path, os.O_RDONLY)
}

func (p pebbleFS) OpenReadWrite(path string, _ vfs.DiskWriteCategory, _ ...vfs.OpenOption) (vfs.File, error) {
	return p.open(path, os.O_RDWR|os.O_CREATE)
}

func (p pebbleFS) List(dir string) (names []string, err error) {
	entries, err := p.ReadDir(dir)
	for _, e := range entries {
		names = append(names, e.Name())
	}
	return names, err
}

func (p pebbleFS) Stat(path string) (vfs.FileInfo, error) {
	f, err := p.Open(path)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	return f.Stat()
}

func (p pebbleFS) GetDiskUsage(string) (vfs.DiskUsage, error) {
	free, total := p.Space()
	return vfs.DiskUsage{AvailBytes: free, TotalBytes: total, UsedBytes: total - free}, nil
}

// ReuseForWrite serves Pebble's write-ahead log, which the state store turns off.
func (pebbleFS) ReuseForWrite(_, _ string, _ vfs.DiskWriteCategory) (vfs.File, error) {
	return nil, errors.ErrUnsupported
}

// Lock is not needed, because the replica locks the directory.
func (pebbleFS) Lock(string) (io.Closer, error) { return nil, errors.ErrUnsupported }

func (p pebbleFS) OpenDir(path string) (vfs.File, error)      { return p.Open(path) }
func (pebbleFS) MkdirAll(path string, perm fs.FileMode) error { return hostfs.MkdirAll(path, perm) }
func (pebbleFS) RemoveAll(path string) error                  { return hostfs.RemoveAll(path) }
func (pebbleFS) PathBase(path string) string                  { return filepath.Base(path) }
func (pebbleFS) PathDir(path string) string                   { return filepath.Dir(path) }
func (pebbleFS) PathJoin(elem ...string) string               { return filepath.Join(elem...) }
func (pebbleFS) Unwrap() vfs.FS                               { return nil }

type pebbleFile struct{ hostfs.File }

func (f pebbleFile) Stat() (vfs.FileInfo, error) {
	info, err := f.File.Stat()
	return pebbleInfo{info}, err
}

func (f pebbleFile) SyncData() error                       { return f.Sync() }
func (pebbleFile) Preallocate(_, _ int64) error            { return nil }
func (pebbleFile) Prefetch(_, _ int64) error               { return nil }
func (pebbleFile) SyncTo(int64) (fullSync bool, err error) { return false, nil }
func (pebbleFile) Fd() uintptr                             { return vfs.InvalidFd }

type pebbleInfo struct{ fs.FileInfo }

func (pebbleInfo) DeviceID() vfs.DeviceID { return vfs.DeviceID{} }
