package nfs3

import (
	"math"
	"slices"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/gateway/nfs/internal/export"
	"github.com/claudefs/claudefs/gateway/nfs/internal/rpc"
)

const (
	postOpBytes = 4 + 84 // a post_op_attr with attributes
	nsPerSecond = int64(time.Second)

	// The values of time_how.
	dontChange, serverTime, clientTime = 0, 1, 2
)

// fileTypes holds the type bits of a mode by ftype3.
var fileTypes = []uint32{
	1: cfs.ModeRegular, cfs.ModeDir, cfs.ModeBlock, cfs.ModeChar, cfs.ModeSymlink, cfs.ModeSocket, cfs.ModeFIFO,
}

// name decodes a name or path. One that is too long gets an NFS error later, not an RPC error.
func (r *request) name() string { return r.args.String(rpc.MaxRecord) }

// wireTime returns an nfstime3 as one number. It clamps a time to the range from 1970 to 2106.
func wireTime(ns int64) uint64 {
	ns = min(max(ns, 0), math.MaxUint32*nsPerSecond)
	return uint64(ns/nsPerSecond)<<32 | uint64(ns%nsPerSecond)
}

// putAttr writes an fattr3, unless it fails.
func (r *request) putAttr(a *cfs.Attr) error {
	mode, err := r.objects[0].FS.PlainMode(r.ctx, a)
	if err != nil {
		return err
	}
	w := r.reply
	w.Uint32(uint32(slices.Index(fileTypes, a.Mode&cfs.ModeType)))
	w.Uint32(mode & cfs.ModePerm)
	w.Uint32(a.Nlink)
	w.Uint32(a.UID)
	w.Uint32(a.GID)
	w.Uint64(a.Size)
	w.Uint64(a.Blocks * 512)
	w.Uint32(a.Rdev >> 8 & 0xfff) // Rdev has the kernel's 32-bit encoding.
	w.Uint32(a.Rdev&0xff | a.Rdev>>12&0xfff00)
	w.Uint64(uint64(r.objects[0].FS.Root())) // Each export is a file system of its own.
	w.Uint64(uint64(a.Ino))
	w.Uint64(wireTime(a.AtimeNS))
	w.Uint64(wireTime(a.MtimeNS))
	w.Uint64(wireTime(a.CtimeNS))
	return nil
}

// putPostOp writes a post_op_attr, which is empty if a is zero.
func (r *request) putPostOp(a *cfs.Attr) {
	presentAt := r.reply.Placeholder()
	if a.Ino != 0 && r.putAttr(a) == nil { // The attributes are optional.
		r.reply.SetUint32(presentAt, 1)
	}
}

// putWCC writes the wcc_data of a committed change. It leaves out the earlier attributes if there
// may have been another change as well.
func (r *request) putWCC(before *preOp, after *cfs.Attr) {
	r.putPreOp(&before.attr, after.Ino != 0 && r.server.cfg.Client.ChangedOnce(after.Ino, before.mark))
	r.putPostOp(after)
}

func (r *request) putPreOp(a *cfs.Attr, present bool) {
	r.reply.Bool(present)
	if present {
		r.reply.Uint64(a.Size)
		r.reply.Uint64(wireTime(a.MtimeNS))
		r.reply.Uint64(wireTime(a.CtimeNS))
	}
}

// putHandle writes the handle of an inode in the export of the request.
func (r *request) putHandle(ino cfs.Ino) {
	var buf [export.MaxHandle]byte
	r.reply.Opaque(r.objects[0].AppendHandle(buf[:0], ino))
}

// newAttrs is a decoded sattr3.
type newAttrs struct {
	export.Change
	invalid bool // a time is out of range
}

func (r *request) newAttrs() (n newAttrs) {
	isSet := func(bit cfs.SetMask) bool {
		if r.args.Bool() {
			n.Mask |= bit
		}
		return n.Mask&bit != 0
	}
	if isSet(cfs.SetMode) {
		n.To.Mode = r.args.Uint32() & cfs.ModePerm
	}
	if isSet(cfs.SetUID) {
		n.To.UID = r.args.Uint32()
	}
	if isSet(cfs.SetGID) {
		n.To.GID = r.args.Uint32()
	}
	if isSet(cfs.SetSize) {
		n.To.Size = r.args.Uint64()
	}
	// As for chown(2), an ID of -1 changes nothing.
	if n.To.UID == math.MaxUint32 {
		n.Mask &^= cfs.SetUID
	}
	if n.To.GID == math.MaxUint32 {
		n.Mask &^= cfs.SetGID
	}
	n.To.AtimeNS = r.newTime(&n, cfs.SetAtime, cfs.SetAtimeNow)
	n.To.MtimeNS = r.newTime(&n, cfs.SetMtime, cfs.SetMtimeNow)
	return n
}

func (r *request) newTime(n *newAttrs, given, now cfs.SetMask) (ns int64) {
	switch r.args.Uint32() {
	case dontChange:
	case serverTime:
		n.Mask |= now
	case clientTime:
		seconds, fraction := int64(r.args.Uint32()), int64(r.args.Uint32())
		n.Mask |= given
		n.invalid = n.invalid || fraction >= nsPerSecond
		return seconds*nsPerSecond + fraction
	default:
		r.args.Fail()
	}
	return 0
}
