package nfs3

import (
	"errors"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/gateway/nfs/internal/export"
	"github.com/claudefs/claudefs/gateway/nfs/internal/nfsstat"
	"github.com/claudefs/claudefs/gateway/nfs/internal/rpc"
	"github.com/claudefs/claudefs/internal/expiry"
	"github.com/claudefs/claudefs/vfs"
)

const (
	// maxIO bounds the data of a READ. It is also the size that FSINFO announces for WRITE.
	maxIO = 1 << 20

	// The values of stable_how.
	unstable, fileSync = 0, 2

	// maxStableAttempts bounds how often a stable WRITE is repeated because the verifier changed.
	maxStableAttempts = 3
)

func (r *request) read() error {
	handle, offset, asked := r.handle(), r.args.Uint64(), r.args.Uint32()
	o, a, err := r.resolveAttr(handle)
	if err != nil {
		return err
	}
	offset = min(offset, a.Size)
	count := int(min(uint64(asked), maxIO, a.Size-offset))
	r.putPostOp(&a)
	countAt, eofAt := r.reply.Placeholder(), r.reply.Placeholder()
	if err := r.call.Reserve(r.ctx, 8+count); err != nil {
		return err
	}
	n, err := o.FS.ReadAt(r.ctx, r.cred, o.Ino, r.reply.BeginOpaque(count), offset)
	if err != nil {
		return err
	}
	r.reply.EndOpaque(n)
	r.reply.SetUint32(countAt, uint32(n))
	if n < count || offset+uint64(n) == a.Size {
		r.reply.SetUint32(eofAt, 1)
	}
	r.protocol.ReadBytes.Add(float64(n))
	return nil
}

func (r *request) write() error {
	handle, offset, count, how := r.handle(), r.args.Uint64(), r.args.Uint32(), r.args.Uint32()
	data := r.args.Opaque(rpc.MaxRecord)
	if how > fileSync {
		r.args.Fail()
	}
	o, before, err := r.resolveAttr(handle)
	switch {
	case err != nil:
		return err
	case uint64(count) > uint64(len(data)):
		return nfsstat.ErrInval
	case offset > cfs.MaxFileSize-uint64(count):
		return nfsstat.ErrFBig
	}
	var n int
	var verifier vfs.Verifier
	if how == unstable {
		n, verifier, err = o.FS.WriteAt(r.ctx, r.cred, o.Ino, data[:count], offset)
	} else {
		how = fileSync
		n, verifier, err = r.writeStable(o, data[:count], offset)
	}
	if err != nil {
		return err
	}
	after, _ := r.attr(o) // The attributes are optional.
	r.putPreOp(&before, after.Ino != 0)
	r.putPostOp(&after)
	r.reply.Uint32(uint32(n))
	r.reply.Uint32(how)
	r.reply.Uint64(uint64(verifier))
	r.protocol.WrittenBytes.Add(float64(n))
	return nil
}

// writeStable writes and commits. The client will not repeat a stable write, so the server does if
// the verifier shows that it may have been lost.
func (r *request) writeStable(o export.Object, data []byte, offset uint64) (int, vfs.Verifier, error) {
	for range maxStableAttempts {
		n, written, err := o.FS.WriteAt(expiry.Stable(r.ctx), r.cred, o.Ino, data, offset)
		if err != nil {
			return 0, 0, err
		}
		if committed, err := r.sync(o); err != nil || committed == written {
			return n, committed, err
		}
	}
	return 0, 0, nfsstat.ErrDelay
}

// sync commits a file. Writes that were lost with the gateway's session are not an error: the
// verifier has changed, so the client sends them again.
func (r *request) sync(o export.Object) (vfs.Verifier, error) {
	verifier, err := o.FS.Commit(r.ctx, o.Ino)
	if errors.Is(err, cfs.NoSession) || errors.Is(err, cfs.NoLease) || errors.Is(err, cfs.Superseded) {
		return o.FS.Commit(r.ctx, o.Ino)
	}
	return verifier, err
}

func (r *request) commit() error {
	handle := r.handle()
	r.args.Fixed(8 + 4) // The whole file is committed, whatever the range.
	o, before, err := r.resolveAttr(handle)
	if err != nil {
		return err
	}
	verifier, err := r.sync(o)
	if err != nil {
		return err
	}
	after, _ := r.attr(o) // The attributes are optional.
	r.putPreOp(&before, vfs.ChangeAttr(&before) == vfs.ChangeAttr(&after))
	r.putPostOp(&after)
	r.reply.Uint64(uint64(verifier))
	return nil
}
