package nfs3

import (
	"math"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/gateway/nfs/internal/export"
	"github.com/claudefs/claudefs/gateway/nfs/internal/nfsstat"
)

func (r *request) getAttr() error {
	_, a, err := r.resolveAttr(r.handle())
	if err != nil {
		return err
	}
	return r.putAttr(&a)
}

func (r *request) setAttr() error {
	handle, n := r.handle(), r.newAttrs()
	var ctime uint64
	guarded := r.args.Bool()
	if guarded {
		ctime = r.args.Uint64()
	}
	o, before, err := r.resolveForChange(handle)
	switch {
	case err != nil:
		return err
	case n.invalid:
		return nfsstat.ErrInval
	case guarded && ctime != wireTime(before.attr.CtimeNS):
		return nfsstat.ErrNotSync
	case before.attr.Mode&cfs.ModeType == cfs.ModeSymlink:
		n.Mask &^= cfs.SetMode
	}
	after, err := o.Apply(r.ctx, r.cred, n.Change)
	if err == nil {
		r.putWCC(&before, &after)
	}
	return err
}

func (r *request) access() error {
	handle, asked := r.handle(), r.args.Uint32()
	o, a, err := r.resolveAttr(handle)
	if err != nil {
		return err
	}
	_, granted, err := export.Access(&a, asked&export.FileRights, func(want uint32) error {
		return o.FS.Access(r.ctx, r.cred, o.Ino, want)
	})
	r.putPostOp(&a)
	r.reply.Uint32(granted)
	return err
}

// beginInfo decodes the only argument of a procedure, and writes the attributes with which its
// results begin.
func (r *request) beginInfo() (export.Object, error) {
	o, a, err := r.resolveAttr(r.handle())
	r.putPostOp(&a)
	return o, err
}

func (r *request) readlink() error {
	o, err := r.beginInfo()
	if err != nil {
		return err
	}
	target, err := o.FS.Readlink(r.ctx, o.Ino)
	if err != nil {
		return err
	}
	if err := r.call.Reserve(r.ctx, 8+len(target)); err != nil {
		return err
	}
	r.reply.String(target)
	return nil
}

// freeInodes is reported by FSSTAT if there is no inode quota.
const freeInodes = math.MaxInt32

func (r *request) fsStat() error {
	o, err := r.beginInfo()
	if err != nil {
		return err
	}
	s, err := o.FS.StatfsAt(r.ctx, o.Ino)
	free := s.FreeInodes(freeInodes)
	for _, v := range [...]uint64{s.TotalBytes, s.FreeBytes, s.FreeBytes, s.Inodes + free, free, free} {
		r.reply.Uint64(v)
	}
	r.reply.Uint32(0) // The numbers may change at any time.
	return err
}

func (r *request) fsInfo() error {
	const (
		multiple = 4096
		// Hard links, symbolic links, the same PATHCONF for all files, and settable times.
		properties = 0x01 | 0x02 | 0x08 | 0x10
	)
	_, err := r.beginInfo()
	for _, v := range [...]uint32{maxIO, maxIO, multiple, maxIO, maxIO, multiple, maxListing} {
		r.reply.Uint32(v)
	}
	r.reply.Uint64(cfs.MaxFileSize)
	r.reply.Uint64(wireTime(1)) // the resolution of times
	r.reply.Uint32(properties)
	return err
}

func (r *request) pathConf() error {
	_, err := r.beginInfo()
	r.reply.Uint32(cfs.MaxLinks)
	r.reply.Uint32(cfs.MaxName)
	r.reply.Bool(true)  // no_trunc
	r.reply.Bool(true)  // chown_restricted
	r.reply.Bool(false) // case_insensitive
	r.reply.Bool(true)  // case_preserving
	return err
}
