package nfsclient

import (
	"fmt"
	"slices"
	"time"

	"github.com/claudefs/claudefs/internal/xdr"
)

// Status is an nfsstat3 or mountstat3 other than success.
type Status uint32

// The values of Status.
const (
	ErrPerm        Status = 1
	ErrNoEnt       Status = 2
	ErrIO          Status = 5
	ErrAcces       Status = 13
	ErrExist       Status = 17
	ErrXDev        Status = 18
	ErrNotDir      Status = 20
	ErrIsDir       Status = 21
	ErrInval       Status = 22
	ErrFBig        Status = 27
	ErrNoSpc       Status = 28
	ErrROFS        Status = 30
	ErrNameTooLong Status = 63
	ErrNotEmpty    Status = 66
	ErrDQuot       Status = 69
	ErrStale       Status = 70
	ErrBadHandle   Status = 10001
	ErrNotSync     Status = 10002
	ErrTooSmall    Status = 10005
	ErrBadType     Status = 10007
	ErrJukebox     Status = 10008
)

var statusTexts = map[Status]string{
	ErrPerm: "operation not permitted", ErrNoEnt: "no such file or directory", ErrIO: "I/O error",
	ErrAcces: "permission denied", ErrExist: "file exists", ErrNoSpc: "no space left",
	ErrROFS: "read-only file system", ErrDQuot: "disk quota exceeded", ErrStale: "stale file handle", ErrBadHandle: "invalid file handle",
	ErrJukebox: "try again later",
}

// Error implements error.
func (s Status) Error() string {
	if text, ok := statusTexts[s]; ok {
		return "NFS: " + text
	}
	return fmt.Sprintf("NFS status %d", uint32(s))
}

// Handle is a file handle.
type Handle []byte

const maxHandle, maxPath = 64, 4096

func readHandle(r *xdr.Reader) Handle { return slices.Clone(r.Opaque(maxHandle)) }

// FileType is an ftype3.
type FileType uint32

// The values of FileType.
const (
	Regular FileType = iota + 1
	Directory
	BlockDevice
	CharDevice
	Symlink
	Socket
	FIFO
)

// Attr is an fattr3. It is zero if the server sent none.
type Attr struct {
	Type                  FileType
	Mode, Nlink, UID, GID uint32
	Size, Used            uint64
	Major, Minor          uint32
	FSID, FileID          uint64
	Atime, Mtime, Ctime   time.Time
}

func readTime(r *xdr.Reader) time.Time { return time.Unix(int64(r.Uint32()), int64(r.Uint32())) }

func putTime(w *xdr.Writer, t time.Time) { put(w, uint32(t.Unix()), uint32(t.Nanosecond())) }

func readAttr(r *xdr.Reader) Attr {
	return Attr{
		Type: FileType(r.Uint32()), Mode: r.Uint32(), Nlink: r.Uint32(), UID: r.Uint32(), GID: r.Uint32(),
		Size: r.Uint64(), Used: r.Uint64(), Major: r.Uint32(), Minor: r.Uint32(), FSID: r.Uint64(), FileID: r.Uint64(),
		Atime: readTime(r), Mtime: readTime(r), Ctime: readTime(r),
	}
}

func readPostOp(r *xdr.Reader) Attr {
	if r.Bool() {
		return readAttr(r)
	}
	return Attr{}
}

// WCC holds an inode's attributes around a change. Before has only Size, Mtime and Ctime.
type WCC struct{ Before, After Attr }

func readWCC(r *xdr.Reader) (w WCC) {
	if r.Bool() {
		w.Before = Attr{Size: r.Uint64(), Mtime: readTime(r), Ctime: readTime(r)}
	}
	w.After = readPostOp(r)
	return w
}

// SetAttr is an sattr3. Nil fields are not set. A zero time means the server's time.
type SetAttr struct {
	Mode, UID, GID *uint32
	Size           *uint64
	Atime, Mtime   *time.Time
}

// Mode returns a SetAttr with only a mode.
func Mode(mode uint32) SetAttr { return SetAttr{Mode: &mode} }

func (s SetAttr) put(w *xdr.Writer) {
	for _, v := range []*uint32{s.Mode, s.UID, s.GID} {
		if w.Bool(v != nil); v != nil {
			w.Uint32(*v)
		}
	}
	if w.Bool(s.Size != nil); s.Size != nil {
		w.Uint64(*s.Size)
	}
	for _, t := range []*time.Time{s.Atime, s.Mtime} {
		if t == nil || t.IsZero() {
			w.Bool(t != nil)
			continue
		}
		w.Uint32(2)
		putTime(w, *t)
	}
}
