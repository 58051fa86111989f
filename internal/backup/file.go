package backup

import (
	"context"
	"errors"
	"io"
	"io/fs"
	"math"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/hostfs"
)

// File is an open backup file. Its header has a valid checksum, but is authenticated only by Read.
type File struct {
	Header
	Size int64

	op   string
	file hostfs.File
	raw  []byte // the stored header
}

// Open opens a backup file and reads its header.
func Open(path string) (*File, error) {
	f := &File{op: "backup " + path}
	info, err := hostfs.Stat(path)
	if err != nil {
		return nil, fileError(f.op, err)
	}
	if !info.Mode().IsRegular() {
		return nil, cfs.Errorf(f.op, cfs.Invalid, "not a regular file")
	}
	if f.file, err = hostfs.Open(path); err != nil {
		return nil, fileError(f.op, err)
	}
	h, raw, err := readHeader(f.file)
	if err != nil {
		return nil, errors.Join(fileError(f.op, err), f.Close())
	}
	f.Header, f.Size, f.raw = *h, info.Size(), raw
	return f, nil
}

// Close closes the file.
func (f *File) Close() error { return f.file.Close() }

// Read passes the decrypted contents to fn, in chunks that are valid during the call. The contents
// are complete and intact only if it returns nil. It may be called repeatedly.
func (f *File) Read(ctx context.Context, key *Key, fn func([]byte) error) error {
	in := contextReader{ctx, io.NewSectionReader(f.file, headerBytes, math.MaxInt64-headerBytes)}
	return fileError(f.op, parse(in, f.raw, key, fn))
}

// Verify reads the whole file. If key is nil, it detects damage but not forgery.
func (f *File) Verify(ctx context.Context, key *Key) error {
	return f.Read(ctx, key, func([]byte) error { return nil })
}

// contextReader fails once its context has ended.
type contextReader struct {
	ctx context.Context
	r   io.Reader
}

// Read implements io.Reader.
func (c contextReader) Read(p []byte) (int, error) {
	if err := c.ctx.Err(); err != nil {
		return 0, cfs.E("", cfs.Canceled, err)
	}
	return c.r.Read(p)
}

// fileError names the file once, in op. It returns nil if err is nil.
func fileError(op string, err error) error {
	if pathErr, ok := err.(*fs.PathError); ok {
		err = pathErr.Err
	}
	if err == nil {
		return nil
	}
	return cfs.E(op, cfs.KindOf(err), err)
}
