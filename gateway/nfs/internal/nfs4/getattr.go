package nfs4

import (
	"bytes"
	"cmp"
	"context"
	"math"
	"strconv"
	"time"

	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/gateway/nfs/internal/nfs4/proto"
	"github.com/claudefs/claudefs/gateway/nfs/internal/nfsstat"
	"github.com/claudefs/claudefs/internal/xdr"
	"github.com/claudefs/claudefs/vfs"
)

const (
	// maxAttrBytes holds all attributes of a file, with their bitmap.
	maxAttrBytes = 512
	// maxInodes is the number of files that clients are told a volume without a quota can hold.
	maxInodes = math.MaxInt64
)

// attrTable holds the sets of attributes by their properties.
type attrTable struct {
	supported proto.Bitmap
	writeOnly proto.Bitmap
	settable  proto.Bitmap
	exclusive proto.Bitmap // settable by an exclusive create, whose verifier occupies the times
	space     proto.Bitmap // need the volume's usage
	inEntry   proto.Bitmap // known from a directory entry alone
}

func newAttrTable() attrTable {
	exclusive := []proto.Attr{proto.AttrSize, proto.AttrMode, proto.AttrOwner, proto.AttrOwnerGroup, proto.AttrModeUmask}
	t := attrTable{
		writeOnly: proto.BitmapOf(proto.AttrTimeAccessSet, proto.AttrTimeModifySet, proto.AttrModeUmask),
		settable:  proto.BitmapOf(append(exclusive, proto.AttrTimeAccessSet, proto.AttrTimeModifySet)...),
		exclusive: proto.BitmapOf(exclusive...),
		space: proto.BitmapOf(proto.AttrFilesAvail, proto.AttrFilesFree, proto.AttrFilesTotal,
			proto.AttrSpaceAvail, proto.AttrSpaceFree, proto.AttrSpaceTotal),
		inEntry: proto.BitmapOf(proto.AttrType, proto.AttrRdAttrError, proto.AttrFileID, proto.AttrMountedOnFileID),
	}
	t.supported = t.writeOnly
	for a, encode := range attrEncoders {
		if encode != nil {
			t.supported.Add(proto.Attr(a))
		}
	}
	return t
}

// supportedAttrs returns the attributes of the request's minor version.
func (c *compound) supportedAttrs() proto.Bitmap {
	if c.minor == 1 {
		return c.attrs.supported.Without(proto.BitmapOf(proto.AttrModeUmask, proto.AttrXattrSupport))
	}
	return c.attrs.supported
}

// attrSource is what the attributes of a file are taken from.
type attrSource struct {
	cfs.Attr
	c         *compound
	file      filehandle
	space     cfs.Statfs
	shownMode uint32 // set by loadMode
}

// loadMode finds the mode that clients see, if it is wanted.
func (s *attrSource) loadMode(ctx context.Context, want proto.Bitmap) (err error) {
	if s.shownMode = s.Mode; want.Has(proto.AttrMode) && s.file.pseudo == nil {
		s.shownMode, err = s.file.FS.PlainMode(ctx, &s.Attr)
	}
	return err
}

func (s *attrSource) freeInodes() uint64 { return s.space.FreeInodes(maxInodes - s.space.Inodes) }

type attrEncoder func(w *xdr.Writer, s *attrSource)

func constant32(v uint32) attrEncoder { return func(w *xdr.Writer, _ *attrSource) { w.Uint32(v) } }
func constant64(v uint64) attrEncoder { return func(w *xdr.Writer, _ *attrSource) { w.Uint64(v) } }

// attrEncoders has an entry for every attribute that can be read.
var attrEncoders = [...]attrEncoder{
	proto.AttrSupportedAttrs:    func(w *xdr.Writer, s *attrSource) { s.c.supportedAttrs().Write(w) },
	proto.AttrType:              func(w *xdr.Writer, s *attrSource) { w.Uint32(fileTypes[s.Mode&cfs.ModeType]) },
	proto.AttrFHExpireType:      constant32(0), // persistent
	proto.AttrChange:            func(w *xdr.Writer, s *attrSource) { w.Uint64(vfs.ChangeAttr(&s.Attr)) },
	proto.AttrSize:              func(w *xdr.Writer, s *attrSource) { w.Uint64(s.Size) },
	proto.AttrLinkSupport:       constant32(1),
	proto.AttrSymlinkSupport:    constant32(1),
	proto.AttrNamedAttr:         constant32(0),
	proto.AttrFSID:              writeFSID,
	proto.AttrUniqueHandles:     constant32(1),
	proto.AttrLeaseTime:         func(w *xdr.Writer, s *attrSource) { w.Uint32(uint32(s.c.lease / time.Second)) },
	proto.AttrRdAttrError:       constant32(0),
	proto.AttrACLSupport:        constant32(0),
	proto.AttrCanSetTime:        constant32(1),
	proto.AttrCaseInsensitive:   constant32(0),
	proto.AttrCasePreserving:    constant32(1),
	proto.AttrChownRestricted:   constant32(1),
	proto.AttrFileHandle:        func(_ *xdr.Writer, s *attrSource) { s.c.writeHandle(&s.file) },
	proto.AttrFileID:            func(w *xdr.Writer, s *attrSource) { w.Uint64(uint64(s.Ino)) },
	proto.AttrFilesAvail:        func(w *xdr.Writer, s *attrSource) { w.Uint64(s.freeInodes()) },
	proto.AttrFilesFree:         func(w *xdr.Writer, s *attrSource) { w.Uint64(s.freeInodes()) },
	proto.AttrFilesTotal:        func(w *xdr.Writer, s *attrSource) { w.Uint64(s.space.Inodes + s.freeInodes()) },
	proto.AttrHomogeneous:       constant32(1),
	proto.AttrMaxFileSize:       constant64(cfs.MaxFileSize),
	proto.AttrMaxLink:           constant32(cfs.MaxLinks),
	proto.AttrMaxName:           constant32(cfs.MaxName),
	proto.AttrMaxRead:           constant64(maxIOBytes),
	proto.AttrMaxWrite:          constant64(maxIOBytes),
	proto.AttrMode:              func(w *xdr.Writer, s *attrSource) { w.Uint32(s.shownMode & cfs.ModePerm) },
	proto.AttrNoTrunc:           constant32(1),
	proto.AttrNumLinks:          func(w *xdr.Writer, s *attrSource) { w.Uint32(s.Nlink) },
	proto.AttrOwner:             func(w *xdr.Writer, s *attrSource) { writeID(w, s.UID) },
	proto.AttrOwnerGroup:        func(w *xdr.Writer, s *attrSource) { writeID(w, s.GID) },
	proto.AttrRawDev:            writeDevice,
	proto.AttrSpaceAvail:        func(w *xdr.Writer, s *attrSource) { w.Uint64(s.space.FreeBytes) },
	proto.AttrSpaceFree:         func(w *xdr.Writer, s *attrSource) { w.Uint64(s.space.FreeBytes) },
	proto.AttrSpaceTotal:        func(w *xdr.Writer, s *attrSource) { w.Uint64(s.space.TotalBytes) },
	proto.AttrSpaceUsed:         func(w *xdr.Writer, s *attrSource) { w.Uint64(s.Blocks * 512) },
	proto.AttrTimeAccess:        func(w *xdr.Writer, s *attrSource) { writeTime(w, s.AtimeNS) },
	proto.AttrTimeCreate:        func(w *xdr.Writer, s *attrSource) { writeTime(w, s.BtimeNS) },
	proto.AttrTimeDelta:         func(w *xdr.Writer, _ *attrSource) { writeTime(w, 1) },
	proto.AttrTimeMetadata:      func(w *xdr.Writer, s *attrSource) { writeTime(w, s.CtimeNS) },
	proto.AttrTimeModify:        func(w *xdr.Writer, s *attrSource) { writeTime(w, s.MtimeNS) },
	proto.AttrMountedOnFileID:   func(w *xdr.Writer, s *attrSource) { w.Uint64(uint64(s.Ino)) },
	proto.AttrFSLayoutTypes:     writeLayoutTypes,
	proto.AttrSuppAttrExclCreat: func(w *xdr.Writer, s *attrSource) { s.c.attrs.exclusive.And(s.c.supportedAttrs()).Write(w) },
	proto.AttrXattrSupport:      constant32(1),
}

// fileTypes translates the type bits of a mode.
var fileTypes = map[uint32]uint32{
	cfs.ModeRegular: proto.TypeRegular, cfs.ModeDir: proto.TypeDir, cfs.ModeBlock: proto.TypeBlock,
	cfs.ModeChar: proto.TypeChar, cfs.ModeSymlink: proto.TypeSymlink, cfs.ModeSocket: proto.TypeSocket,
	cfs.ModeFIFO: proto.TypeFIFO,
}

// writeFSID gives every export a file system ID of its own, and the pseudo file system 0.
func writeFSID(w *xdr.Writer, s *attrSource) {
	var major cfs.Ino
	if s.file.pseudo == nil {
		major = s.file.FS.Root()
	}
	w.Uint64(uint64(major))
	w.Uint64(0)
}

func writeDevice(w *xdr.Writer, s *attrSource) {
	w.Uint32(unix.Major(uint64(s.Rdev)))
	w.Uint32(unix.Minor(uint64(s.Rdev)))
}

func writeLayoutTypes(w *xdr.Writer, s *attrSource) {
	if s.c.cfg.Devices == nil {
		w.Uint32(0)
		return
	}
	w.Uint32(1)
	w.Uint32(proto.LayoutFlexFiles)
}

// writeID encodes a user or group as a decimal string, so that no ID mapping is needed.
func writeID(w *xdr.Writer, id uint32) {
	var buf [10]byte
	w.Opaque(strconv.AppendUint(buf[:0], uint64(id), 10))
}

func writeTime(w *xdr.Writer, ns int64) {
	t := time.Unix(0, ns)
	w.Uint64(uint64(t.Unix()))
	w.Uint32(uint32(t.Nanosecond()))
}

// writeAttrs appends attributes, all of which must be readable.
func (s *attrSource) writeAttrs(want proto.Bitmap) {
	w := s.c.res
	want.Write(w)
	lengthAt := w.Placeholder()
	s.writeValues(want)
	w.SetUint32(lengthAt, uint32(w.Len()-lengthAt-4))
}

func (s *attrSource) writeValues(want proto.Bitmap) {
	for a := range want.All() {
		attrEncoders[a](s.c.res, s)
	}
}

// sourceOf returns the source for the wanted attributes of the current file.
func (c *compound) sourceOf(ctx context.Context, want proto.Bitmap) (*attrSource, nfsstat.Status) {
	if c.args.Err() != nil || !want.And(c.attrs.writeOnly).Empty() {
		return nil, cmp.Or(c.decoded(), nfsstat.ErrInval)
	}
	a, st := c.attrOf(ctx, &c.current)
	s := &attrSource{Attr: a, c: c, file: c.current}
	if st == nfsstat.OK {
		st = c.status(s.loadMode(ctx, want))
	}
	if st == nfsstat.OK && !want.And(c.attrs.space).Empty() {
		ino := c.current.Ino
		if c.current.pseudo != nil { // It has no volume, and shows the space of the root.
			ino = cfs.RootIno
		}
		var err error
		s.space, err = c.cfg.Client.StatfsAt(ctx, ino)
		st = c.status(err)
	}
	return s, st
}

func (c *compound) getAttr(ctx context.Context) nfsstat.Status {
	want := proto.ReadBitmap(c.args).And(c.supportedAttrs())
	s, st := c.sourceOf(ctx, want)
	if st == nfsstat.OK {
		s.writeAttrs(want)
	}
	return st
}

func (c *compound) verify(ctx context.Context) nfsstat.Status {
	want, values := proto.ReadBitmap(c.args), c.args.Opaque(maxMessageBytes)
	s, st := c.sourceOf(ctx, want)
	switch {
	case st != nfsstat.OK:
		return st
	case !want.Without(c.supportedAttrs()).Empty():
		return nfsstat.ErrAttrNotSupp
	case want.Has(proto.AttrRdAttrError):
		return nfsstat.ErrInval
	}
	start := c.res.Len()
	defer c.res.Truncate(start)
	if s.writeValues(want); !bytes.Equal(c.res.B[start:], values) {
		return nfsstat.ErrNotSame
	}
	return nfsstat.OK
}

func (c *compound) verifyChanged(ctx context.Context) nfsstat.Status {
	switch st := c.verify(ctx); st {
	case nfsstat.OK:
		return nfsstat.ErrSame
	case nfsstat.ErrNotSame:
		return nfsstat.OK
	default:
		return st
	}
}
