package nfs4

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/gateway/nfs/internal/nfsstat"
	"github.com/claudefs/claudefs/internal/xdr"
	"github.com/claudefs/claudefs/perm"
)

// userPrefix is the only namespace that RFC 8276 carries. Names on the wire omit it.
const userPrefix = "user."

// readXattrName returns the full name of an extended attribute.
func (c *compound) readXattrName() (string, nfsstat.Status) {
	switch name := c.args.Opaque(maxMessageBytes); {
	case len(userPrefix)+len(name) > cfs.MaxXattrName:
		return "", nfsstat.ErrNameTooLong
	case len(name) == 0 || slices.Contains(name, 0):
		return "", cmp.Or(c.decoded(), nfsstat.ErrInval)
	default:
		return userPrefix + string(name), nfsstat.OK
	}
}

func (c *compound) getXattr(ctx context.Context) nfsstat.Status {
	name, st := c.readXattrName()
	if st != nfsstat.OK || c.current.pseudo != nil {
		return cmp.Or(st, nfsstat.ErrNoXattr)
	}
	value, err := c.current.FS.GetXattr(ctx, c.cred(), c.current.Ino, name)
	if err != nil {
		return c.status(err)
	}
	if st = c.reserve(ctx, 4+len(value)); st == nfsstat.OK {
		c.res.Opaque(value)
	}
	return st
}

func (c *compound) setXattr(ctx context.Context) nfsstat.Status {
	flags, option := [...]uint32{0, cfs.XattrCreate, cfs.XattrReplace}, c.args.Uint32()
	name, st := c.readXattrName()
	value := c.args.Opaque(maxMessageBytes)
	if option >= uint32(len(flags)) {
		c.args.Fail()
	}
	return c.changeXattr(ctx, cmp.Or(c.decoded(), st), func() error {
		// The client may cache the value, but the request's buffer is reused.
		return c.current.FS.SetXattr(ctx, c.cred(), c.current.Ino, name, slices.Clone(value), flags[option])
	})
}

func (c *compound) removeXattr(ctx context.Context) nfsstat.Status {
	name, st := c.readXattrName()
	return c.changeXattr(ctx, st, func() error { return c.current.FS.RemoveXattr(ctx, c.cred(), c.current.Ino, name) })
}

// changeXattr makes a change, unless st says that its arguments are invalid.
func (c *compound) changeXattr(ctx context.Context, st nfsstat.Status, change func() error) nfsstat.Status {
	if st != nfsstat.OK || c.current.pseudo != nil {
		return cmp.Or(st, nfsstat.ErrROFS)
	}
	before, st := c.attrOf(ctx, &c.current)
	if st != nfsstat.OK {
		return st
	}
	if err := change(); err != nil {
		return c.status(err)
	}
	after, _ := c.attrOf(ctx, &c.current) // After a failure, the client merely drops its cache.
	// The pair is not atomic, because a mark would not detect a buffered write.
	c.writeChangeInfo(&preOp{Attr: before}, &after)
	return nfsstat.OK
}

// listXattrs orders names by their cookies, as a directory listing does.
func (c *compound) listXattrs(ctx context.Context) nfsstat.Status {
	cookie, maxBytes := c.args.Uint64(), int(min(c.args.Uint32(), maxListingBytes))
	if st := cmp.Or(c.decoded(), c.permitted(ctx, perm.Read)); st != nfsstat.OK {
		return st
	}
	var names []string
	if c.current.pseudo == nil {
		var err error
		if names, err = c.current.FS.ListXattr(ctx, c.cred(), c.current.Ino); err != nil {
			return c.status(err)
		}
	}
	type entry struct {
		cookie uint64
		name   string
	}
	var entries []entry
	for _, name := range names {
		if key, ok := strings.CutPrefix(name, userPrefix); ok && cfs.Cookie(key) > cookie {
			entries = append(entries, entry{cfs.Cookie(key), key})
		}
	}
	slices.SortFunc(entries, func(a, b entry) int { return cmp.Compare(a.cookie, b.cookie) })
	size, n := 16, 0 // the cookie, the count and the end flag
	for _, e := range entries {
		next := size + 4 + len(e.name) + xdr.Pad(len(e.name))
		if next > min(maxBytes, c.replyRoom()) {
			break
		}
		size, cookie, n = next, e.cookie, n+1
	}
	if size > maxBytes || n == 0 && len(entries) > 0 {
		return nfsstat.ErrTooSmall
	}
	if st := c.reserve(ctx, size); st != nfsstat.OK {
		return st
	}
	c.res.Uint64(cookie)
	c.res.Uint32(uint32(n))
	for _, e := range entries[:n] {
		c.res.String(e.name)
	}
	c.res.Bool(n == len(entries))
	return nfsstat.OK
}
