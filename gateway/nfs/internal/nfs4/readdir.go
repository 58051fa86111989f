package nfs4

import (
	"cmp"
	"context"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/gateway/nfs/internal/nfs4/proto"
	"github.com/claudefs/claudefs/gateway/nfs/internal/nfsstat"
)

const (
	// maxListingBytes bounds the results of one READDIR.
	maxListingBytes = 256 << 10
	// maxEntryBytes holds any directory entry.
	maxEntryBytes = 20 + cfs.MaxName + maxAttrBytes
	// listingEndBytes holds the end of the list and the end-of-directory flag.
	listingEndBytes = 8
)

// listing is a READDIR in progress.
type listing struct {
	*attrSource
	want    proto.Bitmap
	end     int // the length that the reply must not exceed
	entries int
	full    bool
}

// readDir uses cookies that never expire, so its cookie verifier is always zero.
func (c *compound) readDir(ctx context.Context) nfsstat.Status {
	r, w := c.args, c.res
	cookie := r.Uint64()
	r.Uint64() // the cookie verifier
	r.Uint32() // a hint for the size of the names alone
	maxBytes, want := int(min(r.Uint32(), maxListingBytes)), proto.ReadBitmap(r).And(c.supportedAttrs())
	source, st := c.sourceOf(ctx, want)
	switch {
	case st != nfsstat.OK:
		return st
	case !source.IsDir():
		return nfsstat.ErrNotDir
	case cookie > 0 && cookie < cfs.MinCookie:
		return nfsstat.ErrBadCookie
	case maxBytes < 8+listingEndBytes:
		return nfsstat.ErrTooSmall
	}
	maxBytes = min(maxBytes, c.replyRoom())
	if c.call.Reserve(ctx, maxBytes+maxEntryBytes+trailerBytes) != nil {
		return nfsstat.ErrDelay
	}
	l := listing{attrSource: source, want: want, end: w.Len() + maxBytes - listingEndBytes}
	if w.Uint64(0); c.current.pseudo != nil {
		st = l.listPseudo(ctx, cookie)
	} else {
		st = l.list(ctx, cookie)
	}
	if l.full && l.entries == 0 {
		return cmp.Or(st, nfsstat.ErrTooSmall)
	}
	w.Bool(false)
	w.Bool(!l.full)
	return st
}

// add appends the entry for l.file, and reports whether it fits.
func (l *listing) add(name string, want proto.Bitmap) bool {
	w := l.c.res
	start := w.Len()
	w.Bool(true)
	w.Uint64(cfs.Cookie(name))
	w.String(name)
	l.writeAttrs(want)
	if l.full = w.Len() > l.end; l.full {
		w.Truncate(start)
		return false
	}
	l.entries++
	return true
}

func (l *listing) list(ctx context.Context, cookie uint64) nfsstat.Status {
	c := l.c
	dir, cred, withAttrs := &c.current, c.cred(), !l.want.Without(c.attrs.inEntry).Empty()
	for e, err := range dir.FS.ReadDirByCookie(ctx, cred, dir.Ino, cookie, withAttrs) {
		if err != nil {
			return c.status(err)
		}
		want := l.want
		if l.Attr = (cfs.Attr{Ino: e.Ino, Mode: e.Mode}); e.Attr != nil {
			l.Attr = *e.Attr
		} else if withAttrs {
			switch a, err := dir.FS.Lookup(ctx, cred, dir.Ino, e.Name); cfs.KindOf(err) {
			case cfs.KindOK:
				l.Attr = a
			case cfs.NotFound, cfs.Stale: // It has just been removed.
				continue
			case cfs.Access: // The caller may read the directory but not search it.
				want = want.And(c.attrs.inEntry)
			default:
				return c.status(err)
			}
		}
		l.file = c.reach(dir.Export, l.Ino, l.Mode)
		switch err := l.loadMode(ctx, want); cfs.KindOf(err) {
		case cfs.KindOK:
		case cfs.NotFound, cfs.Stale:
			continue
		default:
			return c.status(err)
		}
		if !l.add(e.Name, want) {
			break
		}
	}
	return nfsstat.OK
}

func (l *listing) listPseudo(ctx context.Context, cookie uint64) (st nfsstat.Status) {
	for _, d := range l.c.current.pseudo.children {
		if d.cookie() <= cookie {
			continue
		}
		if l.file, st = l.c.enter(ctx, d); st == nfsstat.OK {
			l.Attr, st = l.c.attrOf(ctx, &l.file)
		}
		if st == nfsstat.OK {
			st = l.c.status(l.loadMode(ctx, l.want))
		}
		switch {
		case st == nfsstat.ErrNoEnt || st == nfsstat.ErrStale: // It is hidden or has been removed.
		case st != nfsstat.OK || !l.add(d.name(), l.want):
			return st
		}
	}
	return nfsstat.OK
}
