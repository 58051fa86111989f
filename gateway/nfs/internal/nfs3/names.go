package nfs3

import (
	"cmp"
	"context"
	"errors"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/gateway/nfs/internal/export"
	"github.com/claudefs/claudefs/gateway/nfs/internal/nfsstat"
	"github.com/claudefs/claudefs/vfs"
)

// The values of createmode3.
const createUnchecked, createGuarded, createExclusive = 0, 1, 2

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

// addNode runs a procedure that creates an inode under a name that must not exist.
func (r *request) addNode(handle []byte, name string, n *newAttrs, node export.Node) error {
	node.Change = n.Change
	return r.add(handle, name, n, func(dir export.Object) (vfs.Result, error) { return dir.Create(r.ctx, r.cred, name, node) })
}

func (r *request) create() error {
	handle, name, how := r.handle(), r.name(), r.args.Uint32()
	if how == createExclusive {
		verifier := r.args.Uint64()
		return r.add(handle, name, new(newAttrs), func(dir export.Object) (vfs.Result, error) {
			result, _, err := dir.CreateExclusive(r.ctx, r.cred, name, export.Change{}, verifier)
			return result, err
		})
	}
	if how != createUnchecked && how != createGuarded {
		r.args.Fail()
	}
	n := r.newAttrs()
	if how == createGuarded {
		return r.addNode(handle, name, &n, export.Node{Type: cfs.ModeRegular})
	}
	return r.add(handle, name, &n, func(dir export.Object) (vfs.Result, error) {
		for {
			result, err := dir.Create(r.ctx, r.cred, name, export.Node{Type: cfs.ModeRegular, Change: n.Change})
			if !errors.Is(err, cfs.Exists) {
				return result, err
			}
			// If the name has been removed meanwhile, the next attempt can create it.
			if result.Attr, err = r.reuse(dir, name, n); nfsstat.Of(err) != nfsstat.ErrNoEnt {
				return result, err
			}
		}
	})
}

// reuse returns the existing file that satisfies an unchecked CREATE.
func (r *request) reuse(dir export.Object, name string, n newAttrs) (cfs.Attr, error) {
	a, err := dir.FS.Lookup(r.ctx, r.cred, dir.Ino, name)
	switch {
	case err != nil:
		return a, err
	case !a.IsRegular():
		return a, nfsstat.ErrExist
	case n.Mask&cfs.SetSize == 0:
		return a, nil
	}
	// This is open(2) with O_TRUNC, so even the owner needs write permission.
	return dir.FS.SetAttr(r.ctx, r.cred, a.Ino, cfs.SetSize, n.To)
}

func (r *request) mkdir() error {
	handle, name, n := r.handle(), r.name(), r.newAttrs()
	return r.addNode(handle, name, &n, export.Node{Type: cfs.ModeDir})
}

func (r *request) symlink() error {
	handle, name, n, target := r.handle(), r.name(), r.newAttrs(), r.name()
	return r.addNode(handle, name, &n, export.Node{Type: cfs.ModeSymlink, Target: target})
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
		return dir.Create(r.ctx, r.cred, name, export.Node{Type: typeBits, Rdev: rdev, Change: n.Change})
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
	result, err := dir.FS.Link(r.ctx, r.cred, file.Ino, dir.Ino, name)
	r.putPostOp(&result.Attr)
	r.putWCC(&before, &result.Dir)
	return err
}
