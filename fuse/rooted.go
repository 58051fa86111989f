package fuse

import (
	"context"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client"
)

// rooted is a backend whose root is a directory below the namespace's: the one place where the number that the
// kernel has for the root, cfs.RootIno, and the directory's own are exchanged. (kernel.Conn does it for what the daemon says
// by itself.) Everything else in this package knows numbers as the kernel does.
//
// The root of the namespace cannot be reached: the kernel answers ".." of a mount's root, and the
// parent that a listing shows there is the root itself. A root that is removed answers ESTALE from then on.
//
// It embeds none of the interfaces, so that a method that is added to one must be thought of here. Locks and copies
// concern only regular files, and need no translation.
type rooted struct {
	b    backend
	root cfs.Ino
}

// rootedAt is b with another root; 0 for its own.
func rootedAt(b backend, root cfs.Ino) backend {
	if root == 0 || root == cfs.RootIno {
		return b
	}
	r := rooted{b, root}
	b.namespace, b.inodes, b.syncer, b.leases, b.xattrs, b.tmpfiles, b.explorer = r, r, r, r, r, r, r
	b.root = root
	return b
}

// in is the cluster's number of what the kernel calls i, and out the reverse.
func (r rooted) in(i cfs.Ino) cfs.Ino {
	if i == cfs.RootIno {
		return r.root
	}
	return i
}

func (r rooted) out(i cfs.Ino) cfs.Ino {
	if i == r.root {
		return cfs.RootIno
	}
	return i
}

// answer is an answer with the number changed.
func (r rooted) answer(a cfs.Attr, err error) (cfs.Attr, error) {
	a.Ino = r.out(a.Ino)
	return a, err
}

// Lookup is that of namespace.
func (r rooted) Lookup(ctx context.Context, dir cfs.Ino, name string) (cfs.Attr, error) {
	return r.answer(r.b.namespace.Lookup(ctx, r.in(dir), name))
}

// Create is that of namespace.
func (r rooted) Create(ctx context.Context, cred cfs.Cred, dir cfs.Ino, name string, mode, rdev uint32, target string, exclusive bool) (cfs.Attr, error) {
	return r.answer(r.b.namespace.Create(ctx, cred, r.in(dir), name, mode, rdev, target, exclusive))
}

// Link is that of namespace.
func (r rooted) Link(ctx context.Context, cred cfs.Cred, ino, dir cfs.Ino, name string) (cfs.Attr, error) {
	return r.answer(r.b.namespace.Link(ctx, cred, r.in(ino), r.in(dir), name))
}

// Unlink is that of namespace.
func (r rooted) Unlink(ctx context.Context, cred cfs.Cred, dir cfs.Ino, name string) error {
	return r.b.namespace.Unlink(ctx, cred, r.in(dir), name)
}

// Rmdir is that of namespace.
func (r rooted) Rmdir(ctx context.Context, cred cfs.Cred, dir cfs.Ino, name string) error {
	return r.b.namespace.Rmdir(ctx, cred, r.in(dir), name)
}

// Rename is that of namespace.
func (r rooted) Rename(ctx context.Context, cred cfs.Cred, dir cfs.Ino, name string, newDir cfs.Ino, newName string, flags uint32) error {
	return r.b.namespace.Rename(ctx, cred, r.in(dir), name, r.in(newDir), newName, flags)
}

// Readlink is that of namespace.
func (r rooted) Readlink(ctx context.Context, ino cfs.Ino) (string, error) {
	return r.b.namespace.Readlink(ctx, r.in(ino))
}

// GetAttr is that of inodes.
func (r rooted) GetAttr(ctx context.Context, ino cfs.Ino) (cfs.Attr, error) {
	return r.answer(r.b.inodes.GetAttr(ctx, r.in(ino)))
}

// SetAttr is that of inodes.
func (r rooted) SetAttr(ctx context.Context, cred cfs.Cred, ino cfs.Ino, mask cfs.SetMask, attr cfs.Attr) (cfs.Attr, error) {
	return r.answer(r.b.inodes.SetAttr(ctx, cred, r.in(ino), mask, attr))
}

// StatfsAt implements inodes.
func (r rooted) StatfsAt(ctx context.Context, ino cfs.Ino) (cfs.Statfs, error) {
	return r.b.inodes.StatfsAt(ctx, r.in(ino))
}

// LeasedAttr is that of leases.
func (r rooted) LeasedAttr(ino cfs.Ino) (cfs.Attr, client.Lease) {
	a, l := r.b.leases.LeasedAttr(r.in(ino))
	a.Ino = r.out(a.Ino)
	return a, l
}

// Shared is that of leases.
func (r rooted) Shared(ino cfs.Ino) bool { return r.b.leases.Shared(r.in(ino)) }

// HasSetID implements leases.
func (r rooted) HasSetID(ctx context.Context, ino cfs.Ino) (bool, error) {
	return r.b.HasSetID(ctx, r.in(ino))
}

// SharedWithWriter implements leases.
func (r rooted) SharedWithWriter(ino cfs.Ino) bool { return r.b.SharedWithWriter(r.in(ino)) }

// Fingerprint implements inodes.
func (r rooted) Fingerprint(ctx context.Context, ino cfs.Ino) (uint64, error) {
	return r.b.Fingerprint(ctx, r.in(ino))
}

// AtHand is that of leases.
func (r rooted) AtHand(ino cfs.Ino, n uint64) bool { return r.b.leases.AtHand(r.in(ino), n) }

// LeasedName is that of leases: the root is behind no name.
func (r rooted) LeasedName(dir cfs.Ino, name string) (cfs.Ino, time.Duration) {
	return r.b.leases.LeasedName(r.in(dir), name)
}

// observer is the state that a mount keeps above its client.
type observer interface {
	client.EntryObserver
	client.ContentObserver
	client.RetainingObserver
	client.Drainer
}

// rootedObserver is told of the root by the number that the kernel has for it.
type rootedObserver struct {
	observer
	r rooted
}

// ForgetInode is that of client.Observer.
func (o rootedObserver) ForgetInode(i cfs.Ino) { o.observer.ForgetInode(o.r.out(i)) }

// ForgetNames is that of client.Observer.
func (o rootedObserver) ForgetNames(dir cfs.Ino) { o.observer.ForgetNames(o.r.out(dir)) }

// ForgetEntry implements client.EntryObserver.
func (o rootedObserver) ForgetEntry(dir cfs.Ino, name string) {
	o.observer.ForgetEntry(o.r.out(dir), name)
}

// observerAt is an observer of a mount whose root is a directory; 0 for the namespace's.
func observerAt(o observer, root cfs.Ino) client.Observer {
	if root == 0 || root == cfs.RootIno {
		return o
	}
	return rootedObserver{o, rooted{root: root}}
}

// Open is that of inodes.
func (r rooted) Open(ctx context.Context, ino cfs.Ino, flags int) (file, error) {
	return r.b.inodes.Open(ctx, r.in(ino), flags)
}

// OpenNew is that of inodes: what is new is not the root.
func (r rooted) OpenNew(a cfs.Attr, flags int) file { return r.b.inodes.OpenNew(a, flags) }

// OpenDir is that of inodes.
func (r rooted) OpenDir(ino cfs.Ino) directory {
	return rootedDir{r.b.inodes.OpenDir(r.in(ino)), r, ino == cfs.RootIno}
}

// SyncDir is that of syncer.
func (r rooted) SyncDir(ctx context.Context, ino cfs.Ino) error {
	return r.b.syncer.SyncDir(ctx, r.in(ino))
}

// Commit is that of syncer: the root is no file.
func (r rooted) Commit(ctx context.Context, ino cfs.Ino) error { return r.b.syncer.Commit(ctx, ino) }

// SyncAll implements syncer.
func (r rooted) SyncAll(ctx context.Context) error { return r.b.syncer.SyncAll(ctx) }

// SpaceLow implements syncer.
func (r rooted) SpaceLow() bool { return r.b.syncer.SpaceLow() }

// HasQuota implements syncer.
func (r rooted) HasQuota(ctx context.Context, ino cfs.Ino) bool {
	return r.b.syncer.HasQuota(ctx, r.in(ino))
}

// WritesLost is that of syncer: the root is no file.
func (r rooted) WritesLost(ino cfs.Ino, since time.Time) error {
	return r.b.syncer.WritesLost(ino, since)
}

// rootedDir is a listing. The root is in no directory below it, so only the parent may be changed.
type rootedDir struct {
	directory
	r      rooted
	ofRoot bool
}

// Parent implements directory. The root of the mount is its own parent.
func (d rootedDir) Parent(ctx context.Context) (cfs.Ino, error) {
	parent, err := d.directory.Parent(ctx)
	if d.ofRoot {
		return cfs.RootIno, err
	}
	return d.r.out(parent), err
}

// GetXattr is that of xattrs.
func (r rooted) GetXattr(ctx context.Context, ino cfs.Ino, name string) ([]byte, error) {
	return r.b.xattrs.GetXattr(ctx, r.in(ino), name)
}

// SetXattr is that of xattrs.
func (r rooted) SetXattr(ctx context.Context, cred cfs.Cred, ino cfs.Ino, name string, value []byte, flags uint32) error {
	return r.b.xattrs.SetXattr(ctx, cred, r.in(ino), name, value, flags)
}

// ListXattr is that of xattrs.
func (r rooted) ListXattr(ctx context.Context, ino cfs.Ino) ([]string, error) {
	return r.b.xattrs.ListXattr(ctx, r.in(ino))
}

// RemoveXattr is that of xattrs.
func (r rooted) RemoveXattr(ctx context.Context, cred cfs.Cred, ino cfs.Ino, name string) error {
	return r.b.xattrs.RemoveXattr(ctx, cred, r.in(ino), name)
}

// Tmpfile is that of tmpfiles.
func (r rooted) Tmpfile(ctx context.Context, cred cfs.Cred, dir cfs.Ino, mode uint32, exclusive bool, flags int) (file, cfs.Attr, error) {
	return r.b.tmpfiles.Tmpfile(ctx, cred, r.in(dir), mode, exclusive, flags)
}

// ClusterID implements explorer.
func (r rooted) ClusterID() string { return r.b.ClusterID() }

// ClusterIdentity implements explorer.
func (r rooted) ClusterIdentity() cfs.UUID { return r.b.ClusterIdentity() }

// LookupFold implements explorer.
func (r rooted) LookupFold(ctx context.Context, dir cfs.Ino, name string) ([]string, bool, error) {
	return r.b.LookupFold(ctx, r.in(dir), name)
}

// Snapshots implements explorer.
func (r rooted) Snapshots(ctx context.Context, dir cfs.Ino) ([]cfs.Snapshot, error) {
	return r.b.Snapshots(ctx, r.in(dir))
}

// LookupInherited implements explorer.
func (r rooted) LookupInherited(ctx context.Context, cred cfs.Cred, root, dir cfs.Ino, name string) (cfs.Attr, error) {
	return r.b.LookupInherited(ctx, cred, r.in(root), r.in(dir), name)
}
