package sdk

import (
	"context"
	"io/fs"
)

// FS returns the client's files as an fs.FS whose operations use ctx. It also implements fs.StatFS,
// fs.ReadFileFS, fs.ReadDirFS and fs.ReadLinkFS. As package fs requires, it accepts only paths that
// satisfy fs.ValidPath.
func (c *Client) FS(ctx context.Context) fs.FS { return ioFS{c, ctx} }

type ioFS struct {
	c   *Client
	ctx context.Context
}

var _ interface {
	fs.StatFS
	fs.ReadFileFS
	fs.ReadDirFS
	fs.ReadLinkFS
} = ioFS{}

// ifValid calls fn if name is a valid io/fs path.
func ifValid[T any](ctx context.Context, op, name string, fn func(context.Context, string) (T, error)) (T, error) {
	if !fs.ValidPath(name) {
		var zero T
		return zero, &fs.PathError{Op: op, Path: name, Err: fs.ErrInvalid}
	}
	return fn(ctx, name)
}

func (f ioFS) Open(name string) (fs.File, error) {
	file, err := ifValid(f.ctx, "open", name, f.c.Open)
	if err != nil {
		return nil, err
	}
	return file, nil
}

func (f ioFS) Stat(name string) (fs.FileInfo, error) { return ifValid(f.ctx, "stat", name, f.c.Stat) }
func (f ioFS) Lstat(name string) (fs.FileInfo, error) {
	return ifValid(f.ctx, "lstat", name, f.c.Lstat)
}
func (f ioFS) ReadFile(name string) ([]byte, error) {
	return ifValid(f.ctx, "open", name, f.c.ReadFile)
}
func (f ioFS) ReadLink(name string) (string, error) {
	return ifValid(f.ctx, "readlink", name, f.c.Readlink)
}

func (f ioFS) ReadDir(name string) ([]fs.DirEntry, error) {
	return ifValid(f.ctx, "open", name, f.c.ReadDir)
}
