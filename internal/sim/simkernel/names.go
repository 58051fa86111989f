package simkernel

import (
	"context"
	"syscall"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/perm"
)

// Lookup is fstatat(2).
func (k *Kernel) Lookup(ctx context.Context, cred cfs.Cred, dir cfs.Ino, name string) (a cfs.Attr, _ error) {
	err := k.runIn(ctx, cred, dir, func(t *thread, dir *inode) error {
		n, err := t.resolve(dir, name)
		if err == nil {
			a, err = t.stat(n)
		}
		return err
	})
	return a, err
}

// creator sends a request that adds an entry.
type creator func(h gofuse.InHeader, out *gofuse.EntryOut) gofuse.Status

// addName creates a name that must not exist. source is the inode of a new link, or nil.
func (t *thread) addName(dir *inode, name string, source *inode, create creator) (*inode, error) {
	defer t.lock(dir)()
	d, err := t.lookupLocked(dir, name, true)
	if err != nil {
		return nil, err
	}
	if d.inode != nil {
		return nil, syscall.EEXIST
	}
	defer t.lockFiles(source)()
	return t.createLocked(d, create)
}

// createLocked replaces an absent entry. The caller holds its directory's lock.
func (t *thread) createLocked(d *dentry, create creator) (*inode, error) {
	if err := t.permit(d.dir, perm.Write|perm.Exec); err != nil {
		return nil, err
	}
	var out gofuse.EntryOut
	if err := t.request("CREATE", d.dir.id, func(h gofuse.InHeader) gofuse.Status { return create(h, &out) }); err != nil {
		if err == syscall.EEXIST {
			d.unhash()
		}
		return nil, err
	}
	d.dir.invalid = attrAll
	return t.storeEntry(d.dir, d.name, &out, anyVersion).inode, nil
}

// Mkdir is mkdirat(2). It returns the new directory.
func (k *Kernel) Mkdir(ctx context.Context, cred cfs.Cred, dir cfs.Ino, name string, mode uint32) (id cfs.Ino, _ error) {
	err := k.runIn(ctx, cred, dir, func(t *thread, dir *inode) error {
		n, err := t.addName(dir, name, nil, func(h gofuse.InHeader, out *gofuse.EntryOut) gofuse.Status {
			return t.fs.Mkdir(t.killed, &gofuse.MkdirIn{InHeader: h, Mode: mode}, name, out)
		})
		if err == nil {
			id = n.id
		}
		return err
	})
	return id, err
}

// Symlink is symlinkat(2).
func (k *Kernel) Symlink(ctx context.Context, cred cfs.Cred, dir cfs.Ino, name, target string) error {
	return k.runIn(ctx, cred, dir, func(t *thread, dir *inode) error {
		_, err := t.addName(dir, name, nil, func(h gofuse.InHeader, out *gofuse.EntryOut) gofuse.Status {
			return t.fs.Symlink(t.killed, &h, target, name, out)
		})
		return err
	})
}

// Link is linkat(2).
func (k *Kernel) Link(ctx context.Context, cred cfs.Cred, id, dir cfs.Ino, name string) error {
	return k.runIn(ctx, cred, dir, func(t *thread, dir *inode) error {
		n, err := t.byHandle(id)
		if err != nil {
			return err
		}
		if n.attr.IsDir() {
			return syscall.EPERM
		}
		_, err = t.addName(dir, name, n, func(h gofuse.InHeader, out *gofuse.EntryOut) gofuse.Status {
			return t.fs.Link(t.killed, &gofuse.LinkIn{InHeader: h, Oldnodeid: uint64(id)}, name, out)
		})
		if err == syscall.EINTR {
			n.invalid = attrAll
		}
		return err
	})
}

// Unlink is unlinkat(2).
func (k *Kernel) Unlink(ctx context.Context, cred cfs.Cred, dir cfs.Ino, name string) error {
	return k.runIn(ctx, cred, dir, func(t *thread, dir *inode) error { return t.remove(dir, name, false) })
}

// Rmdir is unlinkat(2) with AT_REMOVEDIR.
func (k *Kernel) Rmdir(ctx context.Context, cred cfs.Cred, dir cfs.Ino, name string) error {
	return k.runIn(ctx, cred, dir, func(t *thread, dir *inode) error { return t.remove(dir, name, true) })
}

func (t *thread) remove(dir *inode, name string, isDir bool) error {
	defer t.lock(dir)()
	d, err := t.lookupLocked(dir, name, false)
	if err == nil {
		err = t.mayRemove(d, isDir)
	}
	if err != nil {
		return err
	}
	defer t.lockFiles(d.inode)()
	handler := t.fs.Unlink
	if isDir {
		handler = t.fs.Rmdir
	}
	err = t.request("UNLINK", dir.id, func(h gofuse.InHeader) gofuse.Status { return handler(t.killed, &h, name) })
	switch err {
	case nil:
		dir.invalid = attrAll
		t.supersede(d.inode, attrTimes)
		d.unhash()
	case syscall.EINTR, syscall.ENOENT:
		d.unhash()
	}
	return err
}

func (t *thread) mayRemove(d *dentry, isDir bool) error {
	switch {
	case d.inode == nil:
		return syscall.ENOENT
	case d.inode.attr.IsDir() == isDir:
		return t.permit(d.dir, perm.Write|perm.Exec)
	case isDir:
		return syscall.ENOTDIR
	}
	return syscall.EISDIR
}

// Rename is renameat2(2).
func (k *Kernel) Rename(ctx context.Context, cred cfs.Cred, dir cfs.Ino, name string, newDir cfs.Ino, newName string, flags uint32) error {
	return k.runIn(ctx, cred, dir, func(t *thread, dir *inode) error {
		target, err := t.byHandle(newDir)
		if err == nil {
			err = t.maySearch(target)
		}
		if err != nil {
			return err
		}
		if target != dir {
			defer t.acquire(t.renaming, exclusive)()
		}
		defer t.lock(dir, target)()
		from, err := t.lookupLocked(dir, name, false)
		if err != nil {
			return err
		}
		if from.inode == nil {
			return syscall.ENOENT
		}
		to, err := t.lookupLocked(target, newName, flags != cfs.RenameExchange)
		if err != nil {
			return err
		}
		return t.renameLocked(from, to, flags)
	})
}

func (t *thread) renameLocked(from, to *dentry, flags uint32) (err error) {
	source, target, exchange := *from, *to, flags == cfs.RenameExchange
	switch {
	case to.inode != nil && flags == cfs.RenameNoreplace:
		return syscall.EEXIST
	case to.inode == nil && exchange:
		return syscall.ENOENT
	case to.inode == from.inode:
		return nil
	case to.inode == nil || exchange:
		err = t.permit(to.dir, perm.Write|perm.Exec)
	default:
		err = t.mayRemove(to, from.inode.attr.IsDir())
	}
	if err == nil {
		err = t.permit(from.dir, perm.Write|perm.Exec)
	}
	if err != nil {
		return err
	}
	defer t.lockFiles(from.inode, to.inode)()
	err = t.request("RENAME", source.dir.id, func(h gofuse.InHeader) gofuse.Status {
		return t.fs.Rename(t.killed, &gofuse.RenameIn{InHeader: h, Newdir: uint64(target.dir.id), Flags: flags}, source.name, target.name)
	})
	if err == syscall.EINTR || err == syscall.ENOENT {
		if from.unhash(); to.inode != nil {
			to.unhash()
		}
	}
	if err != nil {
		return err
	}
	source.dir.invalid, target.dir.invalid = attrAll, attrAll
	from.inode.invalid |= attrTimes
	from.moveTo(target.dir, target.name)
	if exchange {
		to.inode.invalid |= attrTimes
		to.moveTo(source.dir, source.name)
	} else if to.inode != nil {
		t.supersede(to.inode, attrTimes)
	}
	return nil
}
