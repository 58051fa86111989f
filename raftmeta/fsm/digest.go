package fsm

import (
	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/perm"
	"github.com/claudefs/claudefs/raftmeta/fsm/internal/schema"
)

// isDigest reports whether an extended attribute's name is that of the content digest. Below
// cfs.LevelObjects the name is unsupported like any other outside the POSIX namespaces.
func (vw *view) isDigest(name string) bool {
	return name == cfs.XattrDigest && vw.Level() >= cfs.LevelObjects
}

// setDigest stores the digest of a file that has never had a name, so no other client can have
// changed the content since the caller computed it.
func (t *tx) setDigest(n *schema.Inode, op *cfs.Op) cfs.Kind {
	if n.Flags&schema.Linkable == 0 || !perm.ActsAsOwner(t.caller(), &n.Attr) {
		return cfs.Permission
	}
	n.Flags |= schema.HasDigest
	return t.setValue(n, op)
}

// dropDigest removes the digest of a file whose content changes. The caller stores the inode.
func (t *tx) dropDigest(n *schema.Inode) {
	if n.Flags&schema.HasDigest != 0 {
		n.Flags &^= schema.HasDigest
		t.del(schema.XattrKey(n.Ino, cfs.XattrDigest))
	}
}
