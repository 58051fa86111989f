package nfs4

import (
	"cmp"
	"context"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/gateway/nfs/internal/nfs4/proto"
	"github.com/claudefs/claudefs/gateway/nfs/internal/nfsstat"
	"github.com/claudefs/claudefs/internal/expiry"
)

// maxIOBytes bounds the data of a READ or WRITE.
const maxIOBytes = 1 << 20

func (c *compound) read(ctx context.Context) nfsstat.Status {
	const headerBytes = 8 // the end-of-file flag and the length
	id, off, asked := c.readStateID(), c.args.Uint64(), c.args.Uint32()
	fs, st := c.fileIO(ctx, id, proto.ShareRead)
	if st = cmp.Or(c.decoded(), st); st != nfsstat.OK {
		return st
	}
	// A short read is allowed, but an empty one would make the client loop.
	count := int(min(asked, maxIOBytes))
	count = min(count, max((c.replyRoom()-headerBytes)&^3, 4))
	if st := c.reserve(ctx, headerBytes+count); st != nfsstat.OK {
		return st
	}
	off = min(off, cfs.MaxFileSize)
	count = int(min(uint64(count), cfs.MaxFileSize-off))
	eofAt := c.res.Placeholder()
	n, err := fs.ReadAt(ctx, c.cred(), c.current.Ino, c.res.BeginOpaque(count), off)
	if err != nil {
		return c.status(err)
	}
	c.res.EndOpaque(n)
	c.observed.ReadBytes.Add(float64(n))
	a, st := c.attrOf(ctx, &c.current)
	if off+uint64(n) >= a.Size {
		c.res.SetUint32(eofAt, 1)
	}
	return st
}

func (c *compound) write(ctx context.Context) nfsstat.Status {
	id, off, stable, data := c.readStateID(), c.args.Uint64(), c.args.Uint32(), c.args.Opaque(maxMessageBytes)
	if stable > proto.FileSync {
		c.args.Fail()
	}
	fs, st := c.fileIO(ctx, id, proto.ShareWrite)
	if st = cmp.Or(c.decoded(), st); st != nfsstat.OK {
		return st
	}
	if off > cfs.MaxFileSize-uint64(len(data)) {
		return nfsstat.ErrFBig
	}
	if stable != proto.Unstable {
		ctx = expiry.Stable(ctx)
	}
	n, verifier, err := fs.WriteAt(ctx, c.cred(), c.current.Ino, data, off)
	if err != nil {
		return c.status(err)
	}
	if stable != proto.Unstable {
		stable = proto.FileSync
		if committed, err := fs.Commit(ctx, c.current.Ino); err != nil || committed != verifier {
			return cmp.Or(c.status(err), nfsstat.ErrDelay) // The write may be lost, so it must be repeated.
		}
	}
	c.observed.WrittenBytes.Add(float64(n))
	c.res.Uint32(uint32(n))
	c.res.Uint32(stable)
	c.res.Uint64(uint64(verifier))
	return nfsstat.OK
}

// commit ignores the range, and commits the whole file.
func (c *compound) commit(ctx context.Context) nfsstat.Status {
	off, count := c.args.Uint64(), c.args.Uint32()
	_, st := c.regularAttr(ctx)
	if st = cmp.Or(c.decoded(), st); st != nfsstat.OK || off+uint64(count) < off {
		return cmp.Or(st, nfsstat.ErrInval)
	}
	verifier, err := c.current.FS.Commit(ctx, c.current.Ino)
	c.res.Uint64(uint64(verifier))
	return c.status(err)
}
