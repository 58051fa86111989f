package nfsclient

import (
	"context"
	"time"

	"github.com/claudefs/claudefs/internal/xdr"
)

// NFS returns the NFSv3 procedure with a number.
func NFS(number uint32) Proc { return Proc{100003, 3, number} }

const (
	procGetAttr = iota + 1
	procSetAttr
	procLookup
	procAccess
	procReadlink
	procRead
	procWrite
	procCreate
	procMkdir
	procSymlink
	procMknod
	procRemove
	procRmdir
	procRename
	procLink
	procReadDir
	procReadDirPlus
	procFSStat
	procFSInfo
	procPathConf
	procCommit
)

// results returns a decoder that calls success or, after an error status, failure.
func results(success, failure func(*xdr.Reader)) func(*xdr.Reader) error {
	return func(r *xdr.Reader) error {
		if status := Status(r.Uint32()); status != 0 {
			failure(r)
			return status
		}
		success(r)
		return nil
	}
}

func skipNothing(*xdr.Reader)  {}
func skipPostOp(r *xdr.Reader) { readPostOp(r) }
func skipWCC(r *xdr.Reader)    { readWCC(r) }

func (h Handle) put(w *xdr.Writer) { w.Opaque(h) }

func putName(w *xdr.Writer, dir Handle, name string) {
	w.Opaque(dir)
	w.String(name)
}

// query calls a procedure whose results begin with attributes, which it skips.
func (c *Client) query(ctx context.Context, proc uint32, encode func(*xdr.Writer), decode func(*xdr.Reader)) error {
	return c.Call(ctx, NFS(proc), encode, results(func(r *xdr.Reader) {
		readPostOp(r)
		decode(r)
	}, skipPostOp))
}

// change calls a procedure whose results are the same for success and failure.
func (c *Client) change(ctx context.Context, proc uint32, encode func(*xdr.Writer), decode func(*xdr.Reader)) error {
	return c.Call(ctx, NFS(proc), encode, results(decode, decode))
}

// GetAttr returns a file's attributes.
func (c *Client) GetAttr(ctx context.Context, h Handle) (a Attr, err error) {
	err = c.Call(ctx, NFS(procGetAttr), h.put, results(func(r *xdr.Reader) { a = readAttr(r) }, skipNothing))
	return a, err
}

// SetAttr sets attributes.
func (c *Client) SetAttr(ctx context.Context, h Handle, s SetAttr) (WCC, error) {
	return c.SetAttrIf(ctx, h, s, time.Time{})
}

// SetAttrIf sets attributes if the file has a given ctime, or if that is zero.
func (c *Client) SetAttrIf(ctx context.Context, h Handle, s SetAttr, ctime time.Time) (wcc WCC, err error) {
	err = c.change(ctx, procSetAttr, func(w *xdr.Writer) {
		h.put(w)
		s.put(w)
		if w.Bool(!ctime.IsZero()); !ctime.IsZero() {
			putTime(w, ctime)
		}
	}, func(r *xdr.Reader) { wcc = readWCC(r) })
	return wcc, err
}

// Lookup returns the file that a name resolves to.
func (c *Client) Lookup(ctx context.Context, dir Handle, name string) (h Handle, a Attr, err error) {
	err = c.Call(ctx, NFS(procLookup), func(w *xdr.Writer) { putName(w, dir, name) }, results(func(r *xdr.Reader) {
		h, a = readHandle(r), readPostOp(r)
		readPostOp(r)
	}, skipPostOp))
	return h, a, err
}

// Access returns those of the ACCESS3 bits in want that the user has.
func (c *Client) Access(ctx context.Context, h Handle, want uint32) (granted uint32, err error) {
	err = c.query(ctx, procAccess, func(w *xdr.Writer) {
		h.put(w)
		w.Uint32(want)
	}, func(r *xdr.Reader) { granted = r.Uint32() })
	return granted, err
}

// Readlink returns the target of a symbolic link.
func (c *Client) Readlink(ctx context.Context, h Handle) (target string, err error) {
	err = c.query(ctx, procReadlink, h.put, func(r *xdr.Reader) { target = r.String(maxPath) })
	return target, err
}

// Read makes one READ call. If ctx ends while the data arrives, the connection is closed.
func (c *Client) Read(ctx context.Context, h Handle, p []byte, offset uint64) (n int, eof bool, err error) {
	call := &pendingCall{sink: p}
	err = c.call(ctx, NFS(procRead), func(w *xdr.Writer) {
		h.put(w)
		w.Uint64(offset)
		w.Uint32(uint32(len(p)))
	}, nil, call, results(func(r *xdr.Reader) {
		readPostOp(r)
		count := r.Uint32()
		eof = r.Bool()
		if n = call.sunk + copy(p, r.Opaque(len(p))); uint32(n) != count {
			r.Fail()
		}
	}, skipPostOp))
	return n, eof, err
}

// Stability is a stable_how.
type Stability uint32

// The values of Stability.
const (
	Unstable Stability = iota
	DataSync
	FileSync
)

// Written is the result of a WRITE.
type Written struct {
	Count     int
	Committed Stability
	Verifier  uint64
	WCC       WCC
}

// Write makes one WRITE call.
func (c *Client) Write(ctx context.Context, h Handle, p []byte, offset uint64, how Stability) (res Written, err error) {
	err = c.call(ctx, NFS(procWrite), func(w *xdr.Writer) {
		h.put(w)
		w.Uint64(offset)
		put(w, uint32(len(p)), uint32(how), uint32(len(p)))
	}, p, new(pendingCall), results(func(r *xdr.Reader) {
		res = Written{WCC: readWCC(r), Count: int(r.Uint32()), Committed: Stability(r.Uint32()), Verifier: r.Uint64()}
	}, skipWCC))
	return res, err
}

// Commit commits a whole file and returns the write verifier.
func (c *Client) Commit(ctx context.Context, h Handle) (verifier uint64, err error) {
	err = c.Call(ctx, NFS(procCommit), func(w *xdr.Writer) {
		h.put(w)
		put(w, 0, 0, 0)
	}, results(func(r *xdr.Reader) {
		readWCC(r)
		verifier = r.Uint64()
	}, skipWCC))
	return verifier, err
}

// Created is the result of a procedure that creates a file.
type Created struct {
	Handle Handle
	Attr   Attr
	Dir    WCC
}

func (c *Client) create(ctx context.Context, proc uint32, dir Handle, name string, rest func(*xdr.Writer)) (res Created, err error) {
	err = c.Call(ctx, NFS(proc), func(w *xdr.Writer) {
		putName(w, dir, name)
		rest(w)
	}, results(func(r *xdr.Reader) {
		if r.Bool() {
			res.Handle = readHandle(r)
		}
		res.Attr, res.Dir = readPostOp(r), readWCC(r)
	}, skipWCC))
	return res, err
}

// Create creates a regular file. With guarded set, the name must not exist.
func (c *Client) Create(ctx context.Context, dir Handle, name string, s SetAttr, guarded bool) (Created, error) {
	return c.create(ctx, procCreate, dir, name, func(w *xdr.Writer) {
		w.Bool(guarded)
		s.put(w)
	})
}

// CreateExclusive creates a regular file, unless a call with the same verifier already has.
func (c *Client) CreateExclusive(ctx context.Context, dir Handle, name string, verifier uint64) (Created, error) {
	return c.create(ctx, procCreate, dir, name, func(w *xdr.Writer) {
		w.Uint32(2)
		w.Uint64(verifier)
	})
}

// Mkdir creates a directory.
func (c *Client) Mkdir(ctx context.Context, dir Handle, name string, s SetAttr) (Created, error) {
	return c.create(ctx, procMkdir, dir, name, s.put)
}

// Symlink creates a symbolic link.
func (c *Client) Symlink(ctx context.Context, dir Handle, name, target string) (Created, error) {
	return c.create(ctx, procSymlink, dir, name, func(w *xdr.Writer) {
		Mode(0o777).put(w)
		w.String(target)
	})
}

// Mknod creates a special file.
func (c *Client) Mknod(ctx context.Context, dir Handle, name string, t FileType, s SetAttr, major, minor uint32) (Created, error) {
	return c.create(ctx, procMknod, dir, name, func(w *xdr.Writer) {
		switch w.Uint32(uint32(t)); t {
		case BlockDevice, CharDevice:
			s.put(w)
			put(w, major, minor)
		case Socket, FIFO:
			s.put(w)
		}
	})
}

func (c *Client) remove(ctx context.Context, proc uint32, dir Handle, name string) (wcc WCC, err error) {
	err = c.change(ctx, proc, func(w *xdr.Writer) { putName(w, dir, name) }, func(r *xdr.Reader) { wcc = readWCC(r) })
	return wcc, err
}

// Remove removes a name that is not a directory.
func (c *Client) Remove(ctx context.Context, dir Handle, name string) (WCC, error) {
	return c.remove(ctx, procRemove, dir, name)
}

// Rmdir removes an empty directory.
func (c *Client) Rmdir(ctx context.Context, dir Handle, name string) (WCC, error) {
	return c.remove(ctx, procRmdir, dir, name)
}

// Rename moves a name. It returns the WCC of the old and the new directory.
func (c *Client) Rename(ctx context.Context, dir Handle, name string, newDir Handle, newName string) (wcc [2]WCC, err error) {
	err = c.change(ctx, procRename, func(w *xdr.Writer) {
		putName(w, dir, name)
		putName(w, newDir, newName)
	}, func(r *xdr.Reader) { wcc = [2]WCC{readWCC(r), readWCC(r)} })
	return wcc, err
}

// Link gives a file another name.
func (c *Client) Link(ctx context.Context, file, dir Handle, name string) (res Created, err error) {
	err = c.change(ctx, procLink, func(w *xdr.Writer) {
		file.put(w)
		putName(w, dir, name)
	}, func(r *xdr.Reader) { res = Created{file, readPostOp(r), readWCC(r)} })
	return res, err
}

// Entry is a directory entry. Only READDIRPLUS returns Attr and Handle.
type Entry struct {
	FileID uint64
	Name   string
	Cookie uint64
	Attr   Attr
	Handle Handle
}

// Cursor is a position in a directory. The zero value is the start.
type Cursor struct {
	Cookie, Verifier uint64
	EOF              bool
}

// ReadDir makes one READDIR or READDIRPLUS call for up to size bytes, and advances the cursor.
func (c *Client) ReadDir(ctx context.Context, dir Handle, at *Cursor, size uint32, plus bool) (entries []Entry, err error) {
	proc, sizes := uint32(procReadDir), []uint32{size}
	if plus {
		proc, sizes = procReadDirPlus, []uint32{size, size}
	}
	err = c.query(ctx, proc, func(w *xdr.Writer) {
		dir.put(w)
		w.Uint64(at.Cookie)
		w.Uint64(at.Verifier)
		put(w, sizes...)
	}, func(r *xdr.Reader) {
		for at.Verifier = r.Uint64(); r.Bool(); {
			e := Entry{FileID: r.Uint64(), Name: r.String(maxPath), Cookie: r.Uint64()}
			if plus {
				if e.Attr = readPostOp(r); r.Bool() {
					e.Handle = readHandle(r)
				}
			}
			entries, at.Cookie = append(entries, e), e.Cookie
		}
		at.EOF = r.Bool()
	})
	return entries, err
}

// FSStat holds the results of FSSTAT.
type FSStat struct{ TotalBytes, FreeBytes, AvailBytes, TotalFiles, FreeFiles, AvailFiles uint64 }

// FSStat returns the capacity and usage of a file system.
func (c *Client) FSStat(ctx context.Context, h Handle) (s FSStat, err error) {
	err = c.query(ctx, procFSStat, h.put, func(r *xdr.Reader) {
		s = FSStat{r.Uint64(), r.Uint64(), r.Uint64(), r.Uint64(), r.Uint64(), r.Uint64()}
		r.Uint32()
	})
	return s, err
}

// FSInfo holds the results of FSINFO.
type FSInfo struct {
	ReadMax, ReadPref, ReadMult, WriteMax, WritePref, WriteMult, DirPref uint32

	MaxFileSize uint64
	TimeDelta   time.Duration
	Properties  uint32
}

// FSInfo returns the transfer sizes and properties of a file system.
func (c *Client) FSInfo(ctx context.Context, h Handle) (i FSInfo, err error) {
	err = c.query(ctx, procFSInfo, h.put, func(r *xdr.Reader) {
		i = FSInfo{
			r.Uint32(), r.Uint32(), r.Uint32(), r.Uint32(), r.Uint32(), r.Uint32(), r.Uint32(),
			r.Uint64(), time.Duration(readTime(r).UnixNano()), r.Uint32(),
		}
	})
	return i, err
}

// PathConf holds the results of PATHCONF.
type PathConf struct {
	LinkMax, NameMax                                          uint32
	NoTrunc, ChownRestricted, CaseInsensitive, CasePreserving bool
}

// PathConf returns the limits of names and links.
func (c *Client) PathConf(ctx context.Context, h Handle) (p PathConf, err error) {
	err = c.query(ctx, procPathConf, h.put, func(r *xdr.Reader) {
		p = PathConf{r.Uint32(), r.Uint32(), r.Bool(), r.Bool(), r.Bool(), r.Bool()}
	})
	return p, err
}
