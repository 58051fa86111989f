package nfs4

import (
	"cmp"
	"context"
	"math"

	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client"
	"github.com/claudefs/claudefs/gateway/nfs/internal/export"
	"github.com/claudefs/claudefs/gateway/nfs/internal/nfs4/proto"
	"github.com/claudefs/claudefs/gateway/nfs/internal/nfsstat"
	"github.com/claudefs/claudefs/vfs"
)

// preOp is the state of an inode before a change.
type preOp struct {
	cfs.Attr
	mark client.ChangeMark // If it is zero, the change is not reported as atomic.
}

// dirPreOp is like dirAttr, for a directory that may be about to change.
func (c *compound) dirPreOp(ctx context.Context, f *filehandle) (p preOp, st nfsstat.Status) {
	if p.Attr, st = c.dirAttr(ctx, f); st == nfsstat.OK {
		p.mark = c.cfg.Client.MarkChanges(&p.Attr)
	}
	return p, st
}

// changeableDir returns the state of a directory that is about to be changed.
func (c *compound) changeableDir(ctx context.Context, f *filehandle) (preOp, nfsstat.Status) {
	if f.pseudo != nil {
		return preOp{}, nfsstat.ErrROFS
	}
	p, st := c.dirPreOp(ctx, f)
	if st == nfsstat.ErrSymlink {
		return p, nfsstat.ErrNotDir
	}
	return p, st
}

// writeChangeInfo appends an inode's change attribute before and after an operation. The pair is
// atomic if no other change can lie in between. The client then keeps its cached names.
func (c *compound) writeChangeInfo(before *preOp, after *cfs.Attr) {
	c.res.Bool(after.Ino != 0 && c.cfg.Client.ChangedOnce(after.Ino, before.mark))
	c.res.Uint64(vfs.ChangeAttr(&before.Attr))
	c.res.Uint64(vfs.ChangeAttr(after))
}

// appliedTo returns the attributes that a new inode has been given. An owner or group that the
// caller may not set has been ignored.
func (ch *attrChange) appliedTo(a *cfs.Attr) proto.Bitmap {
	var ignored proto.Bitmap
	if a.UID != ch.To.UID {
		ignored.Add(proto.AttrOwner)
	}
	if a.GID != ch.To.GID {
		ignored.Add(proto.AttrOwnerGroup)
	}
	return ch.set.Without(ignored)
}

// readNode decodes the type of the inode that CREATE is to create.
func (c *compound) readNode() (n export.Node, _ nfsstat.Status) {
	typ := c.args.Uint32()
	for mode, t := range fileTypes {
		if t == typ {
			n.Type = mode
		}
	}
	switch n.Type {
	case 0, cfs.ModeRegular:
		return n, nfsstat.ErrBadType
	case cfs.ModeBlock, cfs.ModeChar:
		rdev := unix.Mkdev(c.args.Uint32(), c.args.Uint32())
		if n.Rdev = uint32(rdev); rdev > math.MaxUint32 {
			return n, nfsstat.ErrInval
		}
	case cfs.ModeSymlink:
		if n.Target = c.args.String(maxMessageBytes); n.Target == "" {
			return n, nfsstat.ErrInval
		}
	}
	return n, nfsstat.OK
}

func (c *compound) create(ctx context.Context) nfsstat.Status {
	node, nodeStatus := c.readNode()
	name, nameStatus := c.readName()
	ch, st := c.readAttrChange()
	if ch.To.Size > 0 {
		st = nfsstat.ErrInval
	}
	before, dirStatus := c.changeableDir(ctx, &c.current)
	if st = cmp.Or(c.decoded(), dirStatus, nodeStatus, nameStatus, st); st != nfsstat.OK {
		return st
	}
	node.Change = ch.Change
	r, err := c.current.Create(ctx, c.cred(), name, node)
	c.current = c.reach(c.current.Export, r.Attr.Ino, r.Attr.Mode)
	c.writeChangeInfo(&before, &r.Dir)
	ch.appliedTo(&r.Attr).Write(c.res)
	return c.status(err)
}

func (c *compound) remove(ctx context.Context) nfsstat.Status {
	name, nameStatus := c.readName()
	before, st := c.changeableDir(ctx, &c.current)
	if st = cmp.Or(st, nameStatus); st != nfsstat.OK {
		return st
	}
	victim, err := c.current.FS.Lookup(ctx, c.cred(), c.current.Ino, name)
	if err != nil {
		return c.status(err)
	}
	remove := c.current.FS.Unlink
	if victim.IsDir() {
		remove = c.current.FS.Rmdir
	}
	r, err := remove(ctx, c.cred(), c.current.Ino, name)
	c.writeChangeInfo(&before, &r.Dir)
	return c.status(err)
}

// checkSameExport checks that the saved and the current file lie in one export.
func (c *compound) checkSameExport() nfsstat.Status {
	switch {
	case !c.saved.valid():
		return nfsstat.ErrNoFileHandle
	case c.saved.Export != c.current.Export:
		return nfsstat.ErrXDev
	}
	return nfsstat.OK
}

func (c *compound) link(ctx context.Context) nfsstat.Status {
	name, nameStatus := c.readName()
	before, st := c.changeableDir(ctx, &c.current)
	if st = cmp.Or(c.checkSameExport(), st, nameStatus); st != nfsstat.OK {
		return st
	}
	if source, st := c.attrOf(ctx, &c.saved); st != nfsstat.OK || source.IsDir() {
		return cmp.Or(st, nfsstat.ErrIsDir)
	}
	r, err := c.current.FS.Link(ctx, c.cred(), c.saved.Ino, c.current.Ino, name)
	c.writeChangeInfo(&before, &r.Dir)
	return c.status(err)
}

func (c *compound) rename(ctx context.Context) nfsstat.Status {
	oldName, oldStatus := c.readName()
	newName, newStatus := c.readName()
	if st := c.checkSameExport(); st != nfsstat.OK {
		return st
	}
	from, fromStatus := c.changeableDir(ctx, &c.saved)
	to, toStatus := c.changeableDir(ctx, &c.current)
	if st := cmp.Or(fromStatus, toStatus, oldStatus, newStatus); st != nfsstat.OK {
		return st
	}
	r, err := c.saved.FS.Rename(ctx, c.cred(), from.Ino, oldName, to.Ino, newName, vfs.RenameOptions{})
	c.writeChangeInfo(&from, &r.Dir)
	c.writeChangeInfo(&to, &r.NewDir)
	return c.status(err)
}

func (c *compound) readLink(ctx context.Context) nfsstat.Status {
	if a, st := c.attrOf(ctx, &c.current); st != nfsstat.OK || a.Mode&cfs.ModeType != cfs.ModeSymlink {
		return cmp.Or(st, nfsstat.ErrWrongType)
	}
	target, err := c.current.FS.Readlink(ctx, c.current.Ino)
	if err != nil {
		return c.status(err)
	}
	st := c.reserve(ctx, 4+len(target))
	if st == nfsstat.OK {
		c.res.String(target)
	}
	return st
}
