package fuse

import (
	"slices"
	"sync"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"

	"github.com/claudefs/claudefs/cfs"
)

// replacedViews lets programs use a directory named cfs.SnapshotsDirName where the name shows only
// the snapshots of ancestors. A program such as rsync finds that view, takes it for its own
// directory, and writes to it. The view is then replaced with a real directory, for which its node
// is a stand-in.
type replacedViews struct {
	// These are by the node of a view, while the kernel has that.
	real   sync.Map // the cfs.Ino that has replaced it
	finder sync.Map // the thread that has looked it up last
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

// hides reports whether a lookup must not find a view, because the kernel would then refuse to
// create a directory of that name. A thread that has found the view before is creating one within
// it.
func (v *replacedViews) hides(node cfs.Ino, tid uint32) bool {
	if !node.IsSnapshotsDir() {
		return false
	}
	last, _ := v.finder.Load(node)
	return last != tid && inMkdir(tid)
}

// found records that a lookup has returned a node.
func (v *replacedViews) found(node cfs.Ino, tid uint32) {
	if node.IsSnapshotsDir() {
		v.real.Delete(node)
		v.finder.Store(node, tid)
	}
}

// forget records that the kernel has evicted a node.
func (v *replacedViews) forget(node cfs.Ino) {
	if node.IsSnapshotsDir() {
		v.real.Delete(node)
		v.finder.Delete(node)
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
	view, err := fs.inodes.GetAttr(r, r.node)
	if err != nil {
		return gone(err)
	}
	// The caller has seen the attributes of the view, and does not set those that it wants to keep.
	caller := cred(h)
	caller.Groups, caller.Enforce = groupsOf(r.credThread()), true
	if caller.UID == 0 {
		caller = cfs.Cred{UID: view.UID, GID: view.GID}
	} else if slices.Contains(caller.Groups, view.GID) {
		caller.Groups, caller.GID = append(caller.Groups, caller.GID), view.GID
	}
	a, err := fs.namespace.Create(r, caller, dir, cfs.SnapshotsDirName, view.Mode, 0, "", true)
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
