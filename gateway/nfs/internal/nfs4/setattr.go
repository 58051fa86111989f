package nfs4

import (
	"cmp"
	"context"
	"math"
	"strconv"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/gateway/nfs/internal/export"
	"github.com/claudefs/claudefs/gateway/nfs/internal/nfs4/proto"
	"github.com/claudefs/claudefs/gateway/nfs/internal/nfsstat"
	"github.com/claudefs/claudefs/internal/xdr"
	"github.com/claudefs/claudefs/vfs"
)

// attrChange is the attributes that a client wants to set.
type attrChange struct {
	set proto.Bitmap
	export.Change
}

// readAttrChange decodes attributes. It consumes them even if they are unacceptable.
func (c *compound) readAttrChange() (ch attrChange, st nfsstat.Status) {
	ch.set = proto.ReadBitmap(c.args)
	r := xdr.NewReader(c.args.Opaque(maxMessageBytes))
	switch {
	case !ch.set.Without(c.supportedAttrs()).Empty():
		return ch, nfsstat.ErrAttrNotSupp
	case !ch.set.Without(c.attrs.settable).Empty():
		return ch, nfsstat.ErrInval
	}
	for a := range ch.set.All() {
		st = cmp.Or(st, ch.read(a, &r))
	}
	if r.Err() != nil || len(r.Rest()) > 0 {
		return ch, nfsstat.ErrBadXDR
	}
	return ch, cmp.Or(c.decoded(), st)
}

func (ch *attrChange) read(a proto.Attr, r *xdr.Reader) nfsstat.Status {
	switch a {
	case proto.AttrSize:
		if ch.Mask, ch.To.Size = ch.Mask|cfs.SetSize, r.Uint64(); ch.To.Size > cfs.MaxFileSize {
			return nfsstat.ErrFBig
		}
	case proto.AttrMode:
		ch.Mask, ch.To.Mode = ch.Mask|cfs.SetMode, r.Uint32()&cfs.ModePerm
	case proto.AttrModeUmask: // RFC 8275
		ch.Mask, ch.To.Mode, ch.Umask = ch.Mask|cfs.SetMode, r.Uint32()&cfs.ModePerm, r.Uint32()
		if ch.Umask > 0o777 || ch.set.Has(proto.AttrMode) {
			return nfsstat.ErrInval
		}
	case proto.AttrOwner:
		return ch.readID(r, cfs.SetUID, &ch.To.UID)
	case proto.AttrOwnerGroup:
		return ch.readID(r, cfs.SetGID, &ch.To.GID)
	case proto.AttrTimeAccessSet:
		return ch.readTime(r, cfs.SetAtime, cfs.SetAtimeNow, &ch.To.AtimeNS)
	case proto.AttrTimeModifySet:
		return ch.readTime(r, cfs.SetMtime, cfs.SetMtimeNow, &ch.To.MtimeNS)
	}
	return nfsstat.OK
}

func (ch *attrChange) readID(r *xdr.Reader, bit cfs.SetMask, id *uint32) nfsstat.Status {
	text := r.String(proto.MaxOpaque)
	n, err := strconv.ParseUint(text, 10, 32)
	switch {
	case text == "":
		return nfsstat.ErrInval
	case err != nil || n == math.MaxUint32:
		return nfsstat.ErrBadOwner
	}
	ch.Mask, *id = ch.Mask|bit, uint32(n)
	return nfsstat.OK
}

// readTime clamps a time to the range that an inode can hold, as local file systems do.
func (ch *attrChange) readTime(r *xdr.Reader, given, now cfs.SetMask, ns *int64) nfsstat.Status {
	const second, maxSeconds = int64(time.Second), math.MaxInt64/int64(time.Second) - 1
	if fromClient := r.Bool(); !fromClient {
		ch.Mask |= now
		return nfsstat.OK
	}
	seconds, nanos := int64(r.Uint64()), int64(r.Uint32())
	if nanos >= second {
		return nfsstat.ErrInval
	}
	ch.Mask, *ns = ch.Mask|given, min(max(seconds, -maxSeconds), maxSeconds)*second+nanos
	return nfsstat.OK
}

func (c *compound) setAttr(ctx context.Context) nfsstat.Status {
	id := c.readStateID()
	ch, st := c.readAttrChange()
	if ch.set.Has(proto.AttrModeUmask) { // It applies only to new files.
		st = cmp.Or(st, nfsstat.ErrInval)
	}
	if st != nfsstat.OK || c.current.pseudo != nil {
		return cmp.Or(st, nfsstat.ErrROFS)
	}
	var io *vfs.FS
	if ch.Mask&cfs.SetSize != 0 {
		if io, st = c.fileIO(ctx, id, proto.ShareWrite); st != nfsstat.OK {
			return st
		}
	}
	if ch.Mask&(cfs.SetSize|cfs.SetMode|cfs.SetUID|cfs.SetGID) != 0 {
		if st := c.recallLayouts(ctx); st != nfsstat.OK {
			return st
		}
	}
	// The size is set apart if the stateid, and not the file's mode, is what permits that.
	var done proto.Bitmap
	if io != nil && !id.Anonymous() {
		// A refused mode must leave the size alone.
		if err := c.current.CheckChmod(ctx, c.cred(), ch.Change); err != nil {
			return c.status(err)
		}
		if err := io.Truncate(ctx, c.cred(), c.current.Ino, ch.To.Size); err != nil {
			return c.status(err)
		}
		ch.Mask &^= cfs.SetSize | cfs.SetMtimeNow
		done.Add(proto.AttrSize)
	}
	_, err := c.current.SetAttr(ctx, c.cred(), ch.Change)
	if err == nil {
		done = ch.set
	}
	done.Write(c.res)
	c.keepResults = true
	return c.status(err)
}
