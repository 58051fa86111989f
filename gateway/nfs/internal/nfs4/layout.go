package nfs4

import (
	"cmp"
	"context"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/gateway/nfs/internal/nfs4/proto"
	"github.com/claudefs/claudefs/gateway/nfs/internal/nfs4/state"
	"github.com/claudefs/claudefs/gateway/nfs/internal/nfsstat"
	"github.com/claudefs/claudefs/gateway/nfs/internal/pnfs"
	"github.com/claudefs/claudefs/perm"
)

// layoutBytes holds the array of layouts in a reply to LAYOUTGET.
const layoutBytes = 192

// spanOf converts an offset and a length, and reports whether they are valid.
func spanOf(off, length uint64) (state.Span, bool) {
	if length == proto.ToEnd {
		return state.Span{Start: off, End: proto.ToEnd}, true
	}
	return state.Span{Start: off, End: off + length}, off+length >= off
}

// checkLayoutType checks the arguments read so far, and that the server has layouts of a type.
func (c *compound) checkLayoutType(typ uint32) nfsstat.Status {
	if typ != proto.LayoutFlexFiles {
		return cmp.Or(c.decoded(), nfsstat.ErrUnknownLayoutType)
	}
	return c.decoded()
}

func (c *compound) layoutGet(ctx context.Context) nfsstat.Status {
	r := c.args
	r.Bool() // The server never signals that a layout has become available.
	typ, ioMode, off, length, minLength := r.Uint32(), r.Uint32(), r.Uint64(), r.Uint64(), r.Uint64()
	id, maxBytes := c.readStateID(), r.Uint32()
	_, valid := spanOf(off, length)
	needed, _ := spanOf(off, minLength)
	a, st := c.attrOf(ctx, &c.current)
	switch st = cmp.Or(c.checkLayoutType(typ), st); {
	case st != nfsstat.OK:
		return st
	case ioMode != proto.IOModeRead && ioMode != proto.IOModeRW:
		return nfsstat.ErrBadIOMode
	case !valid || length == 0 || minLength > length:
		return nfsstat.ErrInval
	case !a.IsRegular():
		return nfsstat.ErrWrongType
	case maxBytes < layoutBytes:
		return nfsstat.ErrTooSmall
	case c.cfg.Devices == nil || !c.session.Back.Expected():
		return nfsstat.ErrLayoutUnavailable
	}
	write := ioMode == proto.IOModeRW
	segment, ok := pnfs.Place(c.cfg.Devices.Reachable(ctx, c.call.From.Addr()), &a, write, needed.Start, needed.End)
	if !ok {
		return nfsstat.ErrLayoutUnavailable
	}
	id, access, st := c.table.GrantLayout(c.client, state.LayoutRequest{
		Ino: a.Ino, FSID: c.current.FS.Root(), Handle: c.appendHandle(nil, &c.current), ID: id, IOMode: ioMode,
		Span: state.Span{Start: segment.Start, End: segment.End}, Device: segment.Device.ID,
	})
	if st != nfsstat.OK {
		return st
	}
	// A client also reads through a layout for writing, perhaps for an open that is yet to come.
	read := access&proto.ShareRead != 0 || c.permitted(ctx, perm.Read) == nfsstat.OK
	capability := pnfs.Capability{Read: read, Write: write, Issued: c.cfg.Now()}
	c.writeLayout(id, ioMode, segment, capability.Seal(c.exports, c.current.Export, &a))
	return nfsstat.OK
}

func (c *compound) writeLayout(id proto.StateID, ioMode uint32, segment pnfs.Segment, handle []byte) {
	w, length := c.res, segment.End-segment.Start
	if segment.End == proto.ToEnd {
		length = proto.ToEnd
	}
	w.Bool(true) // The layout ends with the client's last open of the file.
	c.writeStateID(id)
	w.Uint32(1)
	w.Uint64(segment.Start)
	w.Uint64(length)
	w.Uint32(ioMode)
	w.Uint32(proto.LayoutFlexFiles)
	w.Opaque(pnfs.EncodeLayout(segment.Device.ID, handle))
}

func (c *compound) getDeviceInfo(ctx context.Context) nfsstat.Status {
	id, typ, maxBytes := proto.ReadID(c.args), c.args.Uint32(), c.args.Uint32()
	proto.ReadBitmap(c.args) // the wanted notifications
	if st := c.checkLayoutType(typ); st != nfsstat.OK || c.cfg.Devices == nil {
		return cmp.Or(st, nfsstat.ErrNoEnt)
	}
	for _, d := range c.cfg.Devices.Reachable(ctx, c.call.From.Addr()) {
		if d.ID != id {
			continue
		}
		address := d.EncodeAddress(maxIOBytes)
		if size := uint32(8 + len(address)); maxBytes == 0 {
			address = nil
		} else if maxBytes < size {
			c.res.Uint32(size)
			c.keepResults = true
			return nfsstat.ErrTooSmall
		}
		c.res.Uint32(typ)
		c.res.Opaque(address)
		proto.Bitmap{}.Write(c.res) // An ID always stands for the same address.
		return nfsstat.OK
	}
	return nfsstat.ErrNoEnt
}

// layoutCommit changes nothing, because a data server commits the size and times with the data.
func (c *compound) layoutCommit(ctx context.Context) nfsstat.Status {
	r := c.args
	r.Fixed(16) // the range
	reclaim, id := r.Bool(), c.readStateID()
	if r.Bool() {
		r.Uint64() // the last byte written
	}
	if r.Bool() {
		r.Fixed(12) // the modification time
	}
	typ := r.Uint32()
	r.Opaque(maxMessageBytes)
	a, st := c.regularAttr(ctx)
	if st = cmp.Or(c.checkLayoutType(typ), st); st == nfsstat.OK && !reclaim {
		st = c.table.CheckLayout(c.client, a.Ino, id)
	}
	c.res.Bool(false) // The size has not changed.
	return st
}

func (c *compound) layoutReturn(context.Context) nfsstat.Status {
	r := c.args
	reclaim, typ, ioMode, scope := r.Bool(), r.Uint32(), r.Uint32(), r.Uint32()
	var id proto.StateID
	var report []byte
	returned, valid := state.Span{}, true
	if scope == proto.ScopeFile {
		returned, valid = spanOf(r.Uint64(), r.Uint64())
		id, report = c.readStateID(), r.Opaque(maxMessageBytes)
	}
	st, remains := c.checkLayoutType(typ), false
	switch {
	case st != nfsstat.OK:
	case !valid || ioMode == 0 || ioMode > proto.IOModeAny || scope == 0 || scope > proto.ScopeAll:
		st = nfsstat.ErrInval
	case reclaim: // Layouts do not survive a restart.
	case scope == proto.ScopeAll:
		c.table.ReturnLayouts(c.client, 0, ioMode)
	case !c.current.valid():
		st = nfsstat.ErrNoFileHandle
	case c.current.pseudo != nil:
		st = nfsstat.ErrWrongType
	case scope == proto.ScopeFSID:
		c.table.ReturnLayouts(c.client, c.current.FS.Root(), ioMode)
	default:
		c.noteFailures(c.current.Ino, report)
		id, remains, st = c.table.ReturnLayout(c.client, c.current.Ino, id, ioMode, returned)
	}
	if c.res.Bool(remains); remains {
		c.writeStateID(id)
	}
	return st
}

// noteFailures makes a client use the metadata server in place of the data servers that it reports.
func (c *compound) noteFailures(ino cfs.Ino, report []byte) {
	for _, f := range pnfs.DecodeFailures(report) {
		c.metrics.dataErrors.Inc()
		c.cfg.Logger.Debug("pNFS client reports a data server error", "client", c.call.From, "ino", uint64(ino), "status", f.Status)
		// A full quota counts too: Linux repeats such a write for as long as it gets a layout.
		if f.Status != nfsstat.ErrAccess { // That only means that the file's permissions have changed.
			c.table.DeviceFailed(c.client, f.Device)
		}
	}
}
