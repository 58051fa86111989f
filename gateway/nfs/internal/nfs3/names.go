package nfs3

import (
	"cmp"
	"context"
	"errors"
	"strings"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/gateway/nfs/internal/export"
	"github.com/claudefs/claudefs/gateway/nfs/internal/nfsstat"
	"github.com/claudefs/claudefs/vfs"
)

// The values of createmode3.
const createUnchecked, createGuarded, createExclusive = 0, 1, 2

// The modes of files for which the client gives none.
const defaultFileMode, defaultDirMode = 0o600, 0o700

func (r *request) lookup() error {
	handle, name := r.handle(), r.name()
	dir, dirAttr, err := r.resolveAttr(handle)
	if err != nil {
		return err
	}
	a, err := dir.FS.Lookup(r.ctx, r.cred, dir.Ino, name)
	if err != nil {
		return err
	}
	r.putHandle(a.Ino)
	r.putPostOp(&a)
	r.putPostOp(&dirAttr)
	return nil
}

// mode returns the mode to create an inode with.
func (n *newAttrs) mode(fallback uint32) uint32 {
	if n.mask&cfs.SetMode == 0 {
		return fallback
	}
	return n.to.Mode
}

// add runs a procedure that adds a name. create returns the inode with all its attributes set.
func (r *request) add(handle []byte, name string, n *newAttrs, create func(dir export.Object) (vfs.Result, error)) error {
	dir, before, err := r.resolveForChange(handle)
	switch {
	case err != nil:
		return err
	case n.invalid:
		return nfsstat.ErrInval
	case name == "." || name == "..":
		return nfsstat.ErrExist
	}
	result, err := create(dir)
	if err != nil {
		return err
	}
	r.reply.Bool(true)
	r.putHandle(result.Attr.Ino)
	r.putPostOp(&result.Attr)
	r.putWCC(&before, &result.Dir)
	return nil
}

// initialize sets the attributes of a new inode other than its mode, unless err is set. As in other
// servers, an owner or group that the caller may not set is ignored.
func (r *request) initialize(n newAttrs, result vfs.Result, err error) (vfs.Result, error) {
	if err != nil {
		return result, err
	}
	a := &result.Attr
	n.mask &^= cfs.SetMode | cfs.SetAtimeNow | cfs.SetMtimeNow
	if n.to.Size == 0 || !a.IsRegular() {
		n.mask &^= cfs.SetSize
	}
	if n.to.UID == a.UID {
		n.mask &^= cfs.SetUID
	}
	if n.to.GID == a.GID {
		n.mask &^= cfs.SetGID
	}
	if n.mask == 0 {
		return result, nil
	}
	o := export.Object{Export: r.objects[0].Export, Ino: a.Ino}
	if *a, err = r.apply(o, n); errors.Is(err, cfs.Permission) {
		n.mask &^= cfs.SetUID | cfs.SetGID
		*a, err = r.apply(o, n)
	}
	return result, err
}

func (r *request) create() error {
	handle, name, how := r.handle(), r.name(), r.args.Uint32()
	var n newAttrs
	switch how {
	case createUnchecked, createGuarded:
		n = r.newAttrs()
	case createExclusive: // The verifier is stored in the times, which the client then sets.
		n.mask = cfs.SetAtime | cfs.SetMtime
		n.to.AtimeNS, n.to.MtimeNS = int64(r.args.Uint32())*nsPerSecond, int64(r.args.Uint32())*nsPerSecond
	default:
		r.args.Fail()
	}
	return r.add(handle, name, &n, func(dir export.Object) (vfs.Result, error) {
		for {
			result, err := dir.FS.Mknod(r.ctx, r.cred, dir.Ino, name, cfs.ModeRegular|n.mode(defaultFileMode), 0)
			if how == createGuarded || !errors.Is(err, cfs.Exists) {
				return r.initialize(n, result, err)
			}
			// If the name has been removed meanwhile, the next attempt can create it.
			if result.Attr, err = r.reuse(dir, name, how, n); nfsstat.Of(err) != nfsstat.ErrNoEnt {
				return result, err
			}
		}
	})
}

// reuse returns the existing file that satisfies an unchecked or exclusive CREATE.
func (r *request) reuse(dir export.Object, name string, how uint32, n newAttrs) (cfs.Attr, error) {
	a, err := dir.FS.Lookup(r.ctx, r.cred, dir.Ino, name)
	switch {
	case err != nil:
		return a, err
	case !a.IsRegular(), how == createExclusive && (a.AtimeNS != n.to.AtimeNS || a.MtimeNS != n.to.MtimeNS || a.Size != 0):
		return a, nfsstat.ErrExist
	case n.mask&cfs.SetSize == 0:
		return a, nil
	}
	// This is open(2) with O_TRUNC, so even the owner needs write permission.
	return dir.FS.SetAttr(r.ctx, r.cred, a.Ino, cfs.SetSize, n.to)
}

func (r *request) mkdir() error {
	handle, name, n := r.handle(), r.name(), r.newAttrs()
	return r.add(handle, name, &n, func(dir export.Object) (vfs.Result, error) {
		result, err := dir.FS.Mkdir(r.ctx, r.cred, dir.Ino, name, n.mode(defaultDirMode))
		return r.initialize(n, result, err)
	})
}

func (r *request) symlink() error {
	handle, name, n, target := r.handle(), r.name(), r.newAttrs(), r.name()
	return r.add(handle, name, &n, func(dir export.Object) (vfs.Result, error) {
		switch {
		case len(target) > cfs.MaxSymlink:
			return vfs.Result{}, nfsstat.ErrNameTooLong
		case strings.ContainsRune(target, 0): // The kernel of a mount could not return it.
			return vfs.Result{}, nfsstat.ErrInval
		}
		result, err := dir.FS.Symlink(r.ctx, r.cred, dir.Ino, name, target)
		return r.initialize(n, result, err)
	})
}

func (r *request) mknod() error {
	handle, name, ftype := r.handle(), r.name(), r.args.Uint32()
	var n newAttrs
	var typeBits, major, minor uint32
	if ftype < uint32(len(fileTypes)) {
		typeBits = fileTypes[ftype]
	}
	switch typeBits {
	case cfs.ModeChar, cfs.ModeBlock:
		n, major, minor = r.newAttrs(), r.args.Uint32(), r.args.Uint32()
	case cfs.ModeSocket, cfs.ModeFIFO:
		n = r.newAttrs()
	default:
		typeBits = 0
	}
	return r.add(handle, name, &n, func(dir export.Object) (vfs.Result, error) {
		switch {
		case typeBits == 0:
			return vfs.Result{}, nfsstat.ErrBadType
		case major >= 1<<12 || minor >= 1<<20:
			return vfs.Result{}, nfsstat.ErrInval
		}
		rdev := minor&0xff | major<<8 | minor&^0xff<<12
		result, err := dir.FS.Mknod(r.ctx, r.cred, dir.Ino, name, typeBits|n.mode(defaultFileMode), rdev)
		return r.initialize(n, result, err)
	})
}

func (r *request) remove() error { return r.removeWith((*vfs.FS).Unlink) }

func (r *request) rmdir() error { return r.removeWith((*vfs.FS).Rmdir) }

func (r *request) removeWith(remove func(*vfs.FS, context.Context, cfs.Cred, cfs.Ino, string) (vfs.Result, error)) error {
	handle, name := r.handle(), r.name()
	dir, before, err := r.resolveForChange(handle)
	if err = cmp.Or(err, checkNotDots(name)); err != nil {
		return err
	}
	result, err := remove(dir.FS, r.ctx, r.cred, dir.Ino, name)
	r.putWCC(&before, &result.Dir)
	return err
}

func checkNotDots(name string) error {
	if name == "." || name == ".." {
		return nfsstat.ErrInval
	}
	return nil
}

func (r *request) rename() error {
	fromHandle, fromName, toHandle, toName := r.handle(), r.name(), r.handle(), r.name()
	from, fromBefore, err := r.resolveForChange(fromHandle)
	if err != nil {
		return err
	}
	to, toBefore, err := r.resolveSecond(toHandle)
	if err = cmp.Or(err, checkNotDots(fromName)); err != nil {
		return err
	}
	result, err := from.FS.Rename(r.ctx, r.cred, from.Ino, fromName, to.Ino, toName, vfs.RenameOptions{})
	r.putWCC(&fromBefore, &result.Dir)
	r.putWCC(&toBefore, &result.NewDir)
	return err
}

func (r *request) link() error {
	fileHandle, dirHandle, name := r.handle(), r.handle(), r.name()
	file, err := r.resolve(fileHandle)
	if err != nil {
		return err
	}
	dir, before, err := r.resolveSecond(dirHandle)
	if err != nil {
		return err
	}
	result, err := file.FS.Link(r.ctx, r.cred, file.Ino, dir.Ino, name)
	r.putPostOp(&result.Attr)
	r.putWCC(&before, &result.Dir)
	return err
}
