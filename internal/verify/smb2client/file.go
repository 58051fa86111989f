package smb2client

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
)

const (
	cmdCreate  = 5
	cmdClose   = 6
	cmdFlush   = 7
	cmdRead    = 8
	cmdWrite   = 9
	cmdLock    = 10
	cmdIoctl   = 11
	cmdSetInfo = 17

	fsctlDuplicateExtents = 0x98344
)

// Disposition selects what Open does if the file exists, and if it does not.
type Disposition uint32

// The dispositions.
const (
	Existing Disposition = 1 // fails if the file is missing
	New      Disposition = 2 // creates the file, and fails if it exists
	Replace  Disposition = 5 // creates or truncates the file
)

// File is an open file.
type File struct {
	c  *Client
	id []byte
}

// Open opens a file for reading and writing, without an oplock, and shares it with all other opens.
// The path is relative to the share, with slashes.
func (c *Client) Open(ctx context.Context, path string, how Disposition) (*File, error) {
	return c.create(ctx, path, ReadAccess|WriteAccess, how, nonDirectory)
}

// The options of a CREATE request.
const (
	directory     uint32 = 0x1
	nonDirectory  uint32 = 0x40
	deleteOnClose uint32 = 0x1000
)

// Mkdir creates a directory.
func (c *Client) Mkdir(ctx context.Context, path string) error {
	f, err := c.create(ctx, path, ReadACL, New, directory)
	if err != nil {
		return err
	}
	return f.Close(ctx)
}

// Remove deletes a file or an empty directory.
func (c *Client) Remove(ctx context.Context, path string) error {
	f, err := c.create(ctx, path, DeleteAccess, Existing, deleteOnClose)
	if err != nil {
		return err
	}
	return f.Close(ctx)
}

// MarkDeleted makes the last close delete a file that was opened with DeleteAccess.
func (f *File) MarkDeleted(ctx context.Context) error {
	const dispositionClass = 13
	return f.setInfo(ctx, fileInfo, dispositionClass, 0, []byte{1})
}

// Rename gives a file that was opened with DeleteAccess a path that does not exist.
func (f *File) Rename(ctx context.Context, path string) error {
	const renameClass = 10
	name := toUTF16(strings.ReplaceAll(path, "/", `\`))
	return f.setInfo(ctx, fileInfo, renameClass, 0, pack(zeros(16), uint32(len(name)), name))
}

// The kinds of information about a file.
const fileInfo, securityInfo uint8 = 1, 3

func (f *File) setInfo(ctx context.Context, kind, class uint8, parts uint32, info []byte) error {
	return f.c.call(ctx, &request{command: cmdSetInfo, body: pack(uint16(33), kind, class,
		uint32(len(info)), uint16(headerBytes+32), zeros(2), parts, f.id, info)})
}

func (c *Client) create(ctx context.Context, path string, access Access, how Disposition, options uint32) (*File, error) {
	const impersonate, shareAll uint32 = 2, 7
	name := toUTF16(strings.ReplaceAll(path, "/", `\`))
	r := &request{command: cmdCreate, body: pack(uint16(57), zeros(2), impersonate, zeros(16), access, zeros(4),
		shareAll, how, options, uint16(headerBytes+56), uint16(len(name)), zeros(8), name)}
	if err := c.call(ctx, r); err != nil {
		return nil, fmt.Errorf("open %s: %w", path, err)
	}
	id, err := section(r.reply, headerBytes+64, 16)
	if err != nil {
		return nil, err
	}
	return &File{c, id}, nil
}

// WriteFile creates or replaces a file.
func (c *Client) WriteFile(ctx context.Context, path string, data []byte) error {
	f, err := c.Open(ctx, path, Replace)
	if err != nil {
		return err
	}
	return errors.Join(f.WriteAt(ctx, data, 0), f.Close(ctx))
}

// ReadFile returns the content of a file.
func (c *Client) ReadFile(ctx context.Context, path string) (data []byte, err error) {
	f, err := c.Open(ctx, path, Existing)
	if err != nil {
		return nil, err
	}
	for n, buf := 0, make([]byte, MaxIOBytes); err == nil; data = append(data, buf[:n]...) {
		n, err = f.ReadAt(ctx, buf, int64(len(data)))
	}
	if errors.Is(err, ErrEndOfFile) {
		err = nil
	}
	return data, errors.Join(err, f.Close(ctx))
}

// Close closes the file.
func (f *File) Close(ctx context.Context) error {
	return f.c.call(ctx, &request{command: cmdClose, body: pack(uint16(24), zeros(6), f.id)})
}

// Flush makes the file's data durable.
func (f *File) Flush(ctx context.Context) error {
	return f.c.call(ctx, &request{command: cmdFlush, body: pack(uint16(24), zeros(6), f.id)})
}

// ReadAt reads up to MaxIOBytes with one request. It returns ErrEndOfFile if there is no data.
func (f *File) ReadAt(ctx context.Context, buf []byte, off int64) (int, error) {
	buf = buf[:min(len(buf), MaxIOBytes)]
	r := &request{command: cmdRead, into: buf, body: pack(uint16(49), uint8(headerBytes+readReplyBytes),
		zeros(1), uint32(len(buf)), off, f.id, zeros(17))}
	if err := f.c.call(ctx, r); err != nil {
		return 0, err
	}
	return r.n, nil
}

// WriteAt writes all of data, with one request at a time.
func (f *File) WriteAt(ctx context.Context, data []byte, off int64) error {
	for len(data) > 0 {
		n := min(len(data), MaxIOBytes)
		r := &request{command: cmdWrite, payload: data[:n], body: pack(uint16(49), uint16(headerBytes+48), uint32(n), off, f.id, zeros(16))}
		if err := f.c.call(ctx, r); err != nil {
			return err
		}
		if uint32At(r.reply, headerBytes+4) != uint32(n) {
			return io.ErrShortWrite
		}
		data, off = data[n:], off+int64(n)
	}
	return nil
}

// Truncate sets the file's size.
func (f *File) Truncate(ctx context.Context, size int64) error {
	const endOfFileClass = 20
	return f.setInfo(ctx, fileInfo, endOfFileClass, 0, pack(size))
}

// LockMode selects the operation of Lock.
type LockMode uint32

// The lock modes. A lock that conflicts with another fails immediately.
const (
	Shared    LockMode = 0x11
	Exclusive LockMode = 0x12
	Unlock    LockMode = 0x04
)

// Lock locks or unlocks n bytes at an offset.
func (f *File) Lock(ctx context.Context, mode LockMode, off, n int64) error {
	return f.c.call(ctx, &request{command: cmdLock, body: pack(uint16(48), uint16(1), zeros(4), f.id, off, n, mode, zeros(4))})
}

// Clone makes n bytes at off share the data of another file at fromOff. Both ranges must exist.
func (f *File) Clone(ctx context.Context, off int64, from *File, fromOff, n int64) error {
	_, err := f.Control(ctx, fsctlDuplicateExtents, pack(from.id, fromOff, off, n))
	return err
}

// Control sends an FSCTL and returns its output, which may have up to 32 KiB.
func (f *File) Control(ctx context.Context, code uint32, input []byte) ([]byte, error) {
	const maxOutputBytes, isFSCTL uint32 = 32 << 10, 1
	r := &request{command: cmdIoctl, body: pack(uint16(57), zeros(2), code, f.id, uint32(headerBytes+56),
		uint32(len(input)), zeros(12), maxOutputBytes, isFSCTL, zeros(4), input)}
	if err := f.c.call(ctx, r); err != nil {
		return nil, err
	}
	return section(r.reply, uint32At(r.reply, headerBytes+32), uint32At(r.reply, headerBytes+36))
}
