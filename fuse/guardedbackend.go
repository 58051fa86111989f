package fuse

import (
	"cmp"
	"context"

	"github.com/claudefs/claudefs/cfs"
)

// These types apply a lossGuard to the backend's changes. The handlers apply it to open files.

type guardedNames struct {
	namespace
	g *lossGuard
}

// Create implements namespace.
func (n guardedNames) Create(
	ctx context.Context, cred cfs.Cred, dir cfs.Ino, name string, mode, rdev uint32, target string, exclusive bool,
) (cfs.Attr, error) {
	if err := n.g.checkChange(ctx, 0); err != nil {
		return cfs.Attr{}, err
	}
	return n.namespace.Create(ctx, cred, dir, name, mode, rdev, target, exclusive)
}

// Link implements namespace.
func (n guardedNames) Link(ctx context.Context, cred cfs.Cred, ino, dir cfs.Ino, name string) (cfs.Attr, error) {
	if err := cmp.Or(n.g.checkChange(ctx, 0), n.g.checkPublish(ctx, ino)); err != nil {
		return cfs.Attr{}, err
	}
	return n.namespace.Link(ctx, cred, ino, dir, name)
}

// Rename implements namespace.
func (n guardedNames) Rename(
	ctx context.Context, cred cfs.Cred, dir cfs.Ino, name string, newDir cfs.Ino, newName string, flags uint32,
) error {
	err := cmp.Or(n.g.checkChange(ctx, 0), n.checkMove(ctx, dir, name))
	if flags&cfs.RenameExchange != 0 {
		err = cmp.Or(err, n.checkMove(ctx, newDir, newName))
	}
	if err != nil {
		return err
	}
	return n.namespace.Rename(ctx, cred, dir, name, newDir, newName, flags)
}

func (n guardedNames) checkMove(ctx context.Context, dir cfs.Ino, name string) error {
	if n.g.b.ledger.Version() == 0 {
		return nil
	}
	a, err := n.Lookup(ctx, dir, name)
	if err != nil {
		return err
	}
	return n.g.checkPublish(ctx, a.Ino)
}

// Unlink implements namespace.
func (n guardedNames) Unlink(ctx context.Context, cred cfs.Cred, dir cfs.Ino, name string) error {
	if err := n.g.checkChange(ctx, 0); err != nil {
		return err
	}
	return n.namespace.Unlink(ctx, cred, dir, name)
}

// Rmdir implements namespace.
func (n guardedNames) Rmdir(ctx context.Context, cred cfs.Cred, dir cfs.Ino, name string) error {
	if err := n.g.checkChange(ctx, 0); err != nil {
		return err
	}
	return n.namespace.Rmdir(ctx, cred, dir, name)
}

type guardedInodes struct {
	inodes
	g *lossGuard
}

// SetAttr implements inodes. Emptying a file ends its loss.
func (n guardedInodes) SetAttr(ctx context.Context, cred cfs.Cred, ino cfs.Ino, mask cfs.SetMask, want cfs.Attr) (cfs.Attr, error) {
	empties, err := mask&cfs.SetSize != 0 && want.Size == 0, n.g.checkChange(ctx, ino)
	if err == nil && !empties && mask&(cfs.SetSize|cfs.SetMtime|cfs.SetMtimeNow) != 0 {
		err = n.g.checkIncomplete(ctx, ino)
	}
	if err != nil {
		return cfs.Attr{}, err
	}
	a, err := n.inodes.SetAttr(ctx, cred, ino, mask, want)
	if err == nil && empties {
		n.g.b.ledger.Forget(ino)
	}
	return a, err
}

type guardedXattrs struct {
	xattrs
	g *lossGuard
}

// SetXattr implements xattrs.
func (x guardedXattrs) SetXattr(ctx context.Context, cred cfs.Cred, ino cfs.Ino, name string, value []byte, flags uint32) error {
	if err := x.g.checkChange(ctx, 0); err != nil {
		return err
	}
	return x.xattrs.SetXattr(ctx, cred, ino, name, value, flags)
}

// RemoveXattr implements xattrs.
func (x guardedXattrs) RemoveXattr(ctx context.Context, cred cfs.Cred, ino cfs.Ino, name string) error {
	if err := x.g.checkChange(ctx, 0); err != nil {
		return err
	}
	return x.xattrs.RemoveXattr(ctx, cred, ino, name)
}

type guardedTmpfiles struct {
	tmpfiles
	g *lossGuard
}

// Tmpfile implements tmpfiles.
func (t guardedTmpfiles) Tmpfile(ctx context.Context, cred cfs.Cred, dir cfs.Ino, mode uint32, exclusive bool, flags int) (file, cfs.Attr, error) {
	if err := t.g.checkChange(ctx, 0); err != nil {
		return nil, cfs.Attr{}, err
	}
	return t.tmpfiles.Tmpfile(ctx, cred, dir, mode, exclusive, flags)
}
