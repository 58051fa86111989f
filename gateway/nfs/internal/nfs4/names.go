package nfs4

import (
	"cmp"
	"context"
	"math"

	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/gateway/nfs/internal/nfsstat"
	"github.com/claudefs/claudefs/vfs"
)

// The modes of new files for which the client gives none.
const (
	defaultFileMode = 0o600
	defaultDirMode  = 0o700
)

// changeableDir returns the attributes of a directory that is about to be changed.
func (c *compound) changeableDir(ctx context.Context, f *filehandle) (cfs.Attr, nfsstat.Status) {
	a, st := c.dirAttr(ctx, f)
	switch {
	case st == nfsstat.ErrSymlink:
		return a, nfsstat.ErrNotDir
	case f.pseudo != nil:
		return a, nfsstat.ErrROFS
	}
	return a, st
}

// writeChangeInfo appends a directory's change attribute before and after an operation. The pair is
// never atomic, because other gateways and mounts change directories too.
func (c *compound) writeChangeInfo(before, after *cfs.Attr) {
	c.res.Bool(false)
	c.res.Uint64(vfs.ChangeAttr(before))
	c.res.Uint64(vfs.ChangeAttr(after))
}

// modeOr returns the requested mode, or a default.
func (ch *attrChange) modeOr(mode uint32) uint32 {
	if ch.mask&cfs.SetMode != 0 {
		return ch.to.Mode
	}
	return mode
}

// initAttrs sets the attributes that the creation of an inode has not set.
func (c *compound) initAttrs(ctx context.Context, ino cfs.Ino, ch *attrChange) error {
	mask := ch.mask &^ (cfs.SetMode | cfs.SetSize | cfs.SetAtimeNow | cfs.SetMtimeNow)
	if ch.to.Size > 0 {
		if err := c.current.FS.Truncate(ctx, c.cred(), ino, ch.to.Size); err != nil {
			return err
		}
	}
	if mask == 0 {
		return nil
	}
	_, err := c.current.FS.SetAttr(ctx, c.cred(), ino, mask, ch.to)
	return err
}

// newNode is the type of the inode that CREATE is to make.
type newNode struct {
	mode, rdev uint32
	target     string
}

func (c *compound) readNewNode() (n newNode, _ nfsstat.Status) {
	typ := c.args.Uint32()
	for mode, t := range fileTypes {
		if t == typ {
			n.mode = mode
		}
	}
	switch n.mode {
	case 0, cfs.ModeRegular:
		return n, nfsstat.ErrBadType
	case cfs.ModeBlock, cfs.ModeChar:
		rdev := unix.Mkdev(c.args.Uint32(), c.args.Uint32())
		if n.rdev = uint32(rdev); rdev > math.MaxUint32 {
			return n, nfsstat.ErrInval
		}
	case cfs.ModeSymlink:
		target := c.args.Opaque(maxMessageBytes)
		if len(target) > cfs.MaxSymlink {
			return n, nfsstat.ErrNameTooLong
		}
		if n.target = string(target); n.target == "" {
			return n, nfsstat.ErrInval
		}
	}
	return n, nfsstat.OK
}

func (c *compound) create(ctx context.Context) nfsstat.Status {
	node, nodeStatus := c.readNewNode()
	name, nameStatus := c.readName()
	ch, st := c.readAttrChange()
	if ch.to.Size > 0 {
		st = nfsstat.ErrInval
	}
	before, dirStatus := c.changeableDir(ctx, &c.current)
	if st = cmp.Or(c.decoded(), dirStatus, nodeStatus, nameStatus, st); st != nfsstat.OK {
		return st
	}
	var r vfs.Result
	var err error
	switch fs, dir := c.current.FS, c.current.Ino; node.mode {
	case cfs.ModeDir:
		r, err = fs.Mkdir(ctx, c.cred(), dir, name, ch.modeOr(defaultDirMode))
	case cfs.ModeSymlink:
		r, err = fs.Symlink(ctx, c.cred(), dir, name, node.target)
	default:
		r, err = fs.Mknod(ctx, c.cred(), dir, name, node.mode|ch.modeOr(defaultFileMode), node.rdev)
	}
	if err == nil {
		err = c.initAttrs(ctx, r.Attr.Ino, &ch)
	}
	c.current = c.reach(c.current.Export, r.Attr.Ino, r.Attr.Mode)
	c.writeChangeInfo(&before, &r.Dir)
	ch.set.Write(c.res)
	return c.status(err)
}

func (c *compound) remove(ctx context.Context) nfsstat.Status {
	name, nameStatus := c.readName()
	before, st := c.changeableDir(ctx, &c.current)
	if st = cmp.Or(st, nameStatus); st != nfsstat.OK {
		return st
	}
	fs := c.current.FS
	victim, err := fs.Lookup(ctx, c.cred(), c.current.Ino, name)
	if err != nil {
		return c.status(err)
	}
	remove := fs.Unlink
	if victim.IsDir() {
		remove = fs.Rmdir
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
	r, err := c.current.FS.Rename(ctx, c.cred(), from.Ino, oldName, to.Ino, newName, vfs.RenameOptions{})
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
