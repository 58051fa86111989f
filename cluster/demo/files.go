package demo

import (
	"context"
	"io"
	"io/fs"
	"os"

	"github.com/claudefs/claudefs/sdk"
)

// fileSystem is how the workloads reach the cluster: through a mount, or through the SDK.
type fileSystem interface {
	OpenFile(path string, flag int, mode fs.FileMode) (file, error)
	Mkdir(path string, mode fs.FileMode) error
	Symlink(target, path string) error
	Readlink(path string) (string, error)
	Lstat(path string) (fs.FileInfo, error)
	ReadDir(path string) ([]fs.DirEntry, error)
	Remove(path string) error
}

// file is an open file or directory of a fileSystem.
type file interface {
	io.ReadWriteCloser
	io.ReaderAt
	Sync() error
}

// osFS uses system calls, for a mount or the local disk.
type osFS struct{}

func (osFS) OpenFile(path string, flag int, mode fs.FileMode) (file, error) {
	return os.OpenFile(path, flag, mode)
}
func (osFS) Mkdir(path string, mode fs.FileMode) error  { return os.Mkdir(path, mode) }
func (osFS) Symlink(target, path string) error          { return os.Symlink(target, path) }
func (osFS) Readlink(path string) (string, error)       { return os.Readlink(path) }
func (osFS) Lstat(path string) (fs.FileInfo, error)     { return os.Lstat(path) }
func (osFS) ReadDir(path string) ([]fs.DirEntry, error) { return os.ReadDir(path) }
func (osFS) Remove(path string) error                   { return os.Remove(path) }

// sdkFS uses an SDK client. Its calls end with ctx.
type sdkFS struct {
	ctx context.Context
	c   *sdk.Client
}

func (s sdkFS) OpenFile(path string, flag int, mode fs.FileMode) (file, error) {
	return s.c.OpenFile(s.ctx, path, flag, mode)
}
func (s sdkFS) Mkdir(path string, mode fs.FileMode) error  { return s.c.Mkdir(s.ctx, path, mode) }
func (s sdkFS) Symlink(target, path string) error          { return s.c.Symlink(s.ctx, target, path) }
func (s sdkFS) Readlink(path string) (string, error)       { return s.c.Readlink(s.ctx, path) }
func (s sdkFS) Lstat(path string) (fs.FileInfo, error)     { return s.c.Lstat(s.ctx, path) }
func (s sdkFS) ReadDir(path string) ([]fs.DirEntry, error) { return s.c.ReadDir(s.ctx, path) }
func (s sdkFS) Remove(path string) error                   { return s.c.Remove(s.ctx, path) }
