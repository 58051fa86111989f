package vfs

import (
	"cmp"
	"context"
	"errors"
	"slices"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client"
	"github.com/claudefs/claudefs/internal/top"
	"github.com/claudefs/claudefs/perm"
)

// FS is one export of a cluster. Several may share a client.
type FS struct {
	c      *client.Client
	export Export
	root   cfs.Ino
	files  *fileCache
	users  *top.Users

	preauthorized bool // see Preauthorized
}

// New returns an FS for an export, which the caller closes before the client. The export's path is
// resolved once, without permission checks.
func New(ctx context.Context, c *client.Client, e Export) (*FS, error) {
	if err := e.check(); err != nil {
		return nil, err
	}
	c.FetchACLs() // Permission checks and PlainMode need them for most inodes.
	whole := &FS{c: c, root: cfs.RootIno}
	root, err := whole.resolve(ctx, cfs.Cred{}, e.Path+"/", 0)
	if err != nil {
		return nil, cfs.E("export "+cmp.Or(e.Path, "/"), cfs.KindOf(err), err)
	}
	c.DeclareRoot(root.Ino)
	e.UIDs, e.GIDs = slices.Clone(e.UIDs), slices.Clone(e.GIDs)
	return &FS{c: c, export: e, root: root.Ino, users: c.Stats().Users(), files: newFileCache(c, cmp.Or(e.MaxOpenFiles, DefaultMaxOpenFiles))}, nil
}

// Close commits and closes the files that WriteAt and ReadAt have opened. It does not close a File.
func (fs *FS) Close(ctx context.Context) error { return fs.files.close(ctx) }

// Root returns the inode number of the exported directory.
func (fs *FS) Root() cfs.Ino { return fs.root }

// Statfs is StatfsAt for the exported directory.
func (fs *FS) Statfs(ctx context.Context) (cfs.Statfs, error) { return fs.StatfsAt(ctx, fs.root) }

// StatfsAt returns the capacity and usage of the cluster, limited by the quotas that apply to an
// inode.
func (fs *FS) StatfsAt(ctx context.Context, ino cfs.Ino) (cfs.Statfs, error) {
	return fs.c.StatfsAt(ctx, ino)
}

// Access checks that the caller has the wanted permissions, a sum of perm.Read, perm.Write and
// perm.Exec, as access(2) does.
func (fs *FS) Access(ctx context.Context, cred cfs.Cred, ino cfs.Ino, want uint32) error {
	const op = "access"
	a, err := fs.attr(ctx, ino)
	if err != nil {
		return err
	}
	switch t := a.Mode & cfs.ModeType; {
	case want&^(perm.Read|perm.Write|perm.Exec) != 0:
		return fail(op, cfs.Invalid)
	case want&perm.Write != 0 && fs.isReadOnly(ino) && (t == cfs.ModeRegular || t == cfs.ModeDir || t == cfs.ModeSymlink):
		return fail(op, cfs.ReadOnly)
	case want&perm.Exec != 0 && !a.IsDir() && a.Mode&0o111 == 0: // This applies to user 0 too.
		return fail(op, cfs.Access)
	}
	return fs.check(ctx, op, fs.begin(cred), &a, want)
}

// begin counts an operation of a caller, and returns the caller's stored credentials.
func (fs *FS) begin(cred cfs.Cred) cfs.Cred {
	cred = fs.export.storedCred(cred)
	fs.users.Op(cred.UID)
	return cred
}

// fail returns an error of kind k, or nil for cfs.KindOK.
func fail(op string, k cfs.Kind) error {
	if k == cfs.KindOK {
		return nil
	}
	return cfs.E(op, k, nil)
}

func (fs *FS) isReadOnly(ino cfs.Ino) bool { return fs.export.ReadOnly || ino.IsSnapshot() }

// checkWritable rejects a change to an inode of a read-only export or a snapshot. That error takes
// precedence over missing permissions.
func (fs *FS) checkWritable(op string, ino cfs.Ino) error {
	if fs.isReadOnly(ino) {
		return fail(op, cfs.ReadOnly)
	}
	return nil
}

// attr returns the attributes of an inode. One without names is cfs.Stale, even if a handle is
// open, unless the client keeps it. Like all unexported methods, it works with stored IDs.
func (fs *FS) attr(ctx context.Context, ino cfs.Ino) (cfs.Attr, error) {
	a, err := fs.c.GetAttr(ctx, ino)
	if err == nil && a.Nlink == 0 && !fs.c.Keeps(ino) {
		return cfs.Attr{}, fail("get attributes", cfs.Stale)
	}
	return a, err
}

// entry looks up a name without checking permissions.
func (fs *FS) entry(ctx context.Context, dir cfs.Ino, name string) (cfs.Attr, error) {
	switch {
	case len(name) > cfs.MaxName:
		return cfs.Attr{}, fail("lookup", cfs.NameTooLong)
	case !isName(name):
		return cfs.Attr{}, fail("lookup", cfs.NotFound)
	}
	return fs.c.Lookup(ctx, dir, name)
}

// acl returns the access ACL of an inode, or nil if it has none that affects the caller.
func (fs *FS) acl(ctx context.Context, cred cfs.Cred, a *cfs.Attr) (perm.ACL, error) {
	if !perm.NeedsACL(cred, a) {
		return nil, nil
	}
	return fs.accessACL(ctx, a.Ino)
}

// accessACL returns the access ACL of an inode, or nil if it has none.
func (fs *FS) accessACL(ctx context.Context, ino cfs.Ino) (perm.ACL, error) {
	value, err := fs.c.GetXattr(ctx, ino, cfs.XattrACLAccess)
	if errors.Is(err, cfs.NoAttr) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	acl, k := perm.ParseACL(value)
	if k != cfs.KindOK {
		return nil, cfs.Errorf("check permissions", cfs.Corrupt, "inode %d has an invalid ACL", uint64(ino))
	}
	return acl, nil
}

// check returns cfs.Access unless the caller has the wanted permissions.
func (fs *FS) check(ctx context.Context, op string, cred cfs.Cred, a *cfs.Attr, want uint32) error {
	acl, err := fs.acl(ctx, cred, a)
	if err != nil {
		return err
	}
	return fail(op, perm.Check(cred, a, acl, want))
}

// directory is a directory's attributes, with its ACL if that affects the caller.
type directory struct {
	cfs.Attr
	acl perm.ACL
}

// isStickyFor reports whether the caller may remove only its own entries. That depends on the inode
// that a name resolves to, which another user can change after a check, so the state machine has to
// check such an operation again.
func (d *directory) isStickyFor(cred cfs.Cred) bool {
	return d.Mode&cfs.ModeSticky != 0 && !perm.ActsAsOwner(cred, &d.Attr)
}

// openDir returns a directory on which the caller has the wanted permissions.
func (fs *FS) openDir(ctx context.Context, op string, cred cfs.Cred, ino cfs.Ino, want uint32) (d directory, err error) {
	if d.Attr, err = fs.attr(ctx, ino); err == nil && d.IsDir() {
		d.acl, err = fs.acl(ctx, cred, &d.Attr)
	}
	switch {
	case err != nil:
		return d, deletedIsNotFound(op, err)
	case !d.IsDir():
		return d, fail(op, cfs.NotDir)
	}
	return d, fail(op, perm.Check(cred, &d.Attr, d.acl, want))
}

// deletedIsNotFound turns cfs.Stale into cfs.NotFound, keeping it as the cause.
func deletedIsNotFound(op string, err error) error {
	if cfs.KindOf(err) == cfs.Stale {
		return cfs.E(op, cfs.NotFound, err)
	}
	return err
}
