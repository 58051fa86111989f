package nfs3

import (
	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/gateway/nfs/internal/export"
	"github.com/claudefs/claudefs/gateway/nfs/internal/nfsstat"
)

const (
	// maxListing bounds the results of READDIR and READDIRPLUS.
	maxListing = 128 << 10
	// maxEntryBytes is the longest entry: a flag, an inode number, a name, a cookie, attributes and
	// a handle.
	maxEntryBytes = 4 + 8 + (4 + cfs.MaxName + 1) + 8 + postOpBytes + (8 + export.MaxHandle)
	// trailerBytes is the end of the list and the EOF flag.
	trailerBytes = 8

	dotCookie, dotDotCookie = 1, 2
)

func (r *request) readDir() error { return r.list(false) }

func (r *request) readDirPlus() error { return r.list(true) }

// listing appends directory entries to a reply.
type listing struct {
	*request
	plus    bool
	limit   int // of the reply's length, without the trailer
	entries int
	full    bool
}

func (r *request) list(plus bool) error {
	handle, cookie := r.handle(), r.args.Uint64()
	r.args.Uint64() // Cookies never expire, so they need no verifier.
	if plus {
		r.args.Uint32() // dircount is only a hint.
	}
	size := int(min(r.args.Uint32(), maxListing))
	dir, a, err := r.resolveAttr(handle)
	switch {
	case err != nil:
		return err
	case !a.IsDir():
		return nfsstat.ErrNotDir
	}
	if err := r.call.Reserve(r.ctx, size+maxEntryBytes); err != nil {
		return err
	}
	l := listing{request: r, plus: plus, limit: r.reply.Len() + size - trailerBytes}
	r.putPostOp(&a)
	r.reply.Uint64(0)
	if err := l.fill(dir, cookie); err != nil {
		return err
	}
	if l.full && l.entries == 0 || r.reply.Len() > l.limit {
		return nfsstat.ErrTooSmall
	}
	r.reply.Bool(false)
	r.reply.Bool(!l.full)
	return nil
}

// fill adds the entries that follow a cookie, until the reply is full.
func (l *listing) fill(dir export.Object, cookie uint64) error {
	if cookie < dotCookie {
		l.add(cfs.Dirent{Name: ".", Ino: dir.Ino}, dotCookie)
	}
	if cookie < dotDotCookie {
		// A caller who may read the directory but not search it does not learn its parent.
		parent := dir.Ino
		if a, err := dir.FS.Lookup(l.ctx, l.cred, dir.Ino, ".."); err == nil {
			parent = a.Ino
		}
		l.add(cfs.Dirent{Name: "..", Ino: parent}, dotDotCookie)
	}
	if cookie < cfs.MinCookie {
		cookie = 0
	}
	for e, err := range dir.FS.ReadDirByCookie(l.ctx, l.cred, dir.Ino, min(cookie, cfs.MaxCookie), l.plus) {
		if err != nil {
			return err
		}
		if l.add(e, cfs.Cookie(e.Name)); l.full {
			break
		}
	}
	return nil
}

func (l *listing) add(e cfs.Dirent, cookie uint64) {
	if l.full {
		return
	}
	w := l.reply
	start := w.Len()
	w.Bool(true)
	w.Uint64(uint64(e.Ino))
	w.String(e.Name)
	w.Uint64(cookie)
	switch {
	case !l.plus:
	case e.Attr == nil: // A handle would bypass the search permission.
		w.Bool(false)
		w.Bool(false)
	default:
		l.putPostOp(e.Attr)
		w.Bool(true)
		l.putHandle(e.Ino)
	}
	if l.full = w.Len() > l.limit; l.full {
		w.Truncate(start)
	} else {
		l.entries++
	}
}
