package fuse

import (
	"sync"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"

	"github.com/claudefs/claudefs/cfs"
)

// replacedViews lets programs use a directory named cfs.SnapshotsDirName where the name shows only
// the snapshots of ancestors. A program such as rsync finds that view, takes it for its own
// directory, and writes to it. The view is then replaced with a real directory, for which its node
// is a stand-in.
//
// mkdir(2) in a view stays an error, because the result would look like a new snapshot.
type replacedViews struct {
	real sync.Map // cfs.Ino by the node of the view, while the kernel has that
}

// splitNode is like the function, but also resolves a view that has been replaced.
func (v *replacedViews) splitNode(node uint64) (cfs.Ino, standInTag) {
	if cfs.Ino(node).IsSnapshotsDir() {
		if dir, ok := v.real.Load(cfs.Ino(node)); ok {
			return dir.(cfs.Ino), standInBit
		}
	}
	return splitNode(node)
}

// forget is called if the kernel has evicted a node, or a lookup has found it again.
func (v *replacedViews) forget(node cfs.Ino) {
	if node.IsSnapshotsDir() {
		v.real.Delete(node)
	}
}

// replace precedes a request that sets the attributes of a directory, or creates a file in it. If
// that is a view, it creates the real directory with the caller's permissions, and redirects the
// request.
func (v *replacedViews) replace(r *request, h *gofuse.InHeader) error {
	if !r.node.IsSnapshotsDir() {
		return nil
	}
	fs, dir := r.fs, r.node.Live()
	if dir == fs.root {
		dir = cfs.RootIno
	}
	parent, err := fs.inodes.GetAttr(r, dir)
	if err != nil || parent.HasSnapshots {
		return gone(err)
	}
	caller := cred(h)
	caller.Groups, caller.Enforce = groupsOf(r.credThread()), true
	a, err := fs.namespace.Create(r, caller, dir, cfs.SnapshotsDirName, cfs.ModeDir|parent.Mode&0o1777, 0, "", true)
	if cfs.KindOf(err) == cfs.Exists { // The kernel has not checked its permissions.
		return cfs.E("replace "+cfs.SnapshotsDirName, cfs.Stale, err)
	} else if err != nil {
		return err
	}
	fs.caches.ForgetAttrs(dir)
	v.real.Store(r.node, a.Ino)
	fs.caches.ForgetAttrs(r.node)
	r.node, r.standIn, h.NodeId = a.Ino, standInBit, uint64(a.Ino)
	return nil
}
