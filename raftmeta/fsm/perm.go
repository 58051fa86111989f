package fsm

import (
	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/perm"
	"github.com/claudefs/claudefs/raftmeta/fsm/internal/schema"
)

const (
	mayExec  = perm.Exec
	mayWrite = perm.Write
	mayRead  = perm.Read
)

// caller returns the credentials that permissions are checked against. Without Enforce the front
// end has checked them, and the command acts as user 0.
func (vw *view) caller() cfs.Cred {
	if !vw.cred.Enforce {
		return cfs.Cred{}
	}
	return vw.cred
}

// enforced reports whether permissions restrict the caller.
func (t *tx) enforced() bool { return t.caller().UID != 0 }

// accessACL returns the inode's access ACL, or nil if it cannot affect the caller. A corrupt ACL
// sets t.err, which discards the result of the command.
func (vw *view) accessACL(n *schema.Inode) perm.ACL {
	if n.Flags&schema.HasACL == 0 || !perm.NeedsACL(vw.caller(), &n.Attr) {
		return nil
	}
	acl, _ := vw.acl(n.Ino, cfs.XattrACLAccess)
	return acl
}

// permInode returns n, which may be nil, in the form that package perm takes.
func (t *tx) permInode(n *schema.Inode) perm.Inode {
	if n == nil {
		return perm.Inode{}
	}
	return perm.Inode{Attr: &n.Attr, ACL: t.accessACL(n)}
}

// may checks that the caller has all the wanted permissions on an inode.
func (vw *view) may(n *schema.Inode, want uint32) cfs.Kind {
	return perm.Check(vw.caller(), &n.Attr, vw.accessACL(n), want)
}

// mayChange checks that the caller may add entries to a directory.
func (t *tx) mayChange(dir *schema.Inode) cfs.Kind { return t.may(dir, mayWrite|mayExec) }

// mayRemove checks that the caller may remove the entry of n from a directory.
func (t *tx) mayRemove(dir, n *schema.Inode) cfs.Kind {
	return perm.CheckRemove(t.caller(), &dir.Attr, t.accessACL(dir), &n.Attr)
}

// mayXattr checks access to an extended attribute; want is mayRead or mayWrite.
func (vw *view) mayXattr(n *schema.Inode, name string, want uint32) cfs.Kind {
	return perm.CheckXattr(vw.caller(), &n.Attr, vw.accessACL(n), name, want)
}

// wrote removes what a change of a file's content invalidates: its digest and, if the caller is
// unprivileged, its set-ID bits and capabilities.
func (t *tx) wrote(n *schema.Inode) {
	n.ContentGen = t.Index
	t.dropDigest(n)
	t.absences.noteChange(n, schema.Data)
	t.versions.advanceContent(n)
	if t.enforced() || t.guardsContent(n) {
		t.killPriv(n)
	}
}
