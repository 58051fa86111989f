package smb2client

import (
	"context"
	"crypto/rand"
	"fmt"
	"strings"
)

const cmdQueryInfo = 16

// Access is a mask of access rights.
type Access uint32

// The access rights.
const (
	ReadAccess    Access = 0x80000000
	WriteAccess   Access = 0x40000000
	WriteACL      Access = 0x00040000
	ExecuteAccess Access = 0x20000000
	FullControl   Access = 0x10000000
	DeleteAccess  Access = 0x00010000
	ReadACL       Access = 0x00020000
	WriteOwner    Access = 0x00080000
)

// Caching is the kind of permission to cache a file's data that a client requests.
type Caching uint8

// The kinds of caching.
const (
	NoCaching   Caching = 0
	BatchOplock Caching = 0x09
	Lease       Caching = 0xFF // for reads, writes and handles
)

// OpenWith opens an existing file or directory with the given rights, and reports whether the
// server granted any caching. If the server later breaks such a grant, the connection ends.
func (c *Client) OpenWith(ctx context.Context, path string, access Access, caching Caching) (f *File, granted bool, err error) {
	const (
		impersonate uint32 = 2
		shareAll    uint32 = 7
		leaseAll    uint32 = 7
		nameOffset         = headerBytes + 56
	)
	name := toUTF16(strings.ReplaceAll(path, "/", `\`))
	padded := pack(name, zeros(8-len(name)%8))
	var lease []byte
	leaseOffset := 0
	if caching == Lease {
		leaseOffset = nameOffset + len(padded)
		lease = pack(zeros(4), uint16(16), uint16(4), zeros(2), uint16(24), uint32(32), "RqLs", zeros(4),
			rand.Text()[:16], leaseAll, zeros(12))
	}
	r := &request{command: cmdCreate, body: pack(uint16(57), zeros(1), caching, impersonate, zeros(16), access, zeros(4),
		shareAll, Existing, zeros(4), uint16(nameOffset), uint16(len(name)), uint32(leaseOffset), uint32(len(lease)), padded, lease)}
	if err := c.call(ctx, r); err != nil {
		return nil, false, fmt.Errorf("open %s: %w", path, err)
	}
	id, err := section(r.reply, headerBytes+64, 16)
	if err != nil {
		return nil, false, err
	}
	level := Caching(r.reply[headerBytes+2])
	if level != Lease {
		return &File{c, id}, level != NoCaching, nil
	}
	// A lease can be empty. The reply has no context but the lease, whose state follows its key.
	state, err := section(r.reply, uint32At(r.reply, headerBytes+80)+24+16, 4)
	return &File{c, id}, uint32At(state, 0) != 0, err
}

// InfoClass selects a structure of [MS-FSCC] that describes a file.
type InfoClass uint8

// The information classes.
const (
	BasicInfo    InfoClass = 4 // begins with the creation time
	InternalInfo InfoClass = 6 // the file ID
)

// Info returns information about the file.
func (f *File) Info(ctx context.Context, class InfoClass) ([]byte, error) {
	const maxOutputBytes uint32 = 4096
	r := &request{command: cmdQueryInfo, body: pack(uint16(41), fileInfo, class, maxOutputBytes, zeros(16), f.id, zeros(1))}
	if err := f.c.call(ctx, r); err != nil {
		return nil, err
	}
	return section(r.reply, uint32At(r.reply, headerBytes)>>16, uint32At(r.reply, headerBytes+4))
}
