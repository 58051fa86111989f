package fsm

import (
	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/perm"
	"github.com/claudefs/claudefs/raftmeta/fsm/internal/schema"
)

// unprivileged reports whether the command's grant keeps it from making privileged files. Root on
// a confined machine could otherwise become root on any machine that obeys them.
func (t *tx) unprivileged() bool { return t.scope != nil && t.scope.grant.Unprivileged }

// guardsContent reports whether a file runs with privileges that the command could not give it. The
// command must then not change the file's content without removing them.
func (t *tx) guardsContent(n *schema.Inode) bool {
	if !t.unprivileged() {
		return false
	}
	return perm.IsPrivileged(&n.Attr) || t.xattr(n.Ino, perm.CapabilityXattr) != nil
}

// guardsXattr reports whether the command's grant refuses a change of an extended attribute: a new
// file capability, or a change of who may use a privileged inode.
func (t *tx) guardsXattr(n *schema.Inode, op *cfs.Op) bool {
	setsCapability := op.Kind == cfs.OpSetXattr && op.Name == perm.CapabilityXattr
	changesUsers := op.Name == cfs.XattrACLAccess && perm.IsPrivileged(&n.Attr)
	return t.unprivileged() && (setsCapability || changesUsers)
}

// MustCommit reports whether the attributes that a lease's owner reports must not be shown before
// their commit, because only that checks whether its grant allows them.
func MustCommit(stored, reported *cfs.Attr) bool { return perm.GivesPrivilege(stored, reported) }
