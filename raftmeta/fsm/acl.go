package fsm

import (
	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/perm"
	"github.com/claudefs/claudefs/raftmeta/fsm/internal/schema"
	"github.com/claudefs/claudefs/raftmeta/fsm/internal/txn"
)

// acl loads an ACL that the inode's flags say it has.
func (vw *view) acl(i cfs.Ino, name string) (perm.ACL, cfs.Kind) {
	key := schema.XattrKey(i, name)
	b, ok := txn.Load(&vw.View, key, schema.DecodeBytes)
	a, k := perm.ParseACL(b)
	if !ok || k != cfs.KindOK || a == nil {
		vw.Corrupt(key)
		return nil, cfs.Corrupt
	}
	return a, cfs.KindOK
}

// requestedACLs returns the ACLs of an inode if the query asks for them. Reading an ACL needs no
// permission beyond that for the attributes.
func (vw *view) requestedACLs(q *cfs.Query, n *schema.Inode) cfs.ACLs {
	if !q.WithACLs {
		return cfs.ACLs{}
	}
	acls := cfs.ACLs{Known: true}
	if n.Flags&schema.HasACL != 0 {
		acls.Access = string(vw.xattr(n.Ino, cfs.XattrACLAccess))
	}
	if n.Flags&schema.HasDefaultACL != 0 {
		acls.Default = string(vw.xattr(n.Ino, cfs.XattrACLDefault))
	}
	return acls
}

// storeACL stores an ACL, or takes it away where it is nil.
func (t *tx) storeACL(n *schema.Inode, name string, a perm.ACL) {
	if a == nil {
		n.Flags &^= schema.ACLFlag(name)
		t.del(schema.XattrKey(n.Ino, name))
		return
	}
	n.Flags |= schema.ACLFlag(name)
	t.storeXattr(n, name, a.Encode())
}

// setACL sets an ACL. An access ACL also sets the mode, and is not stored if it is equivalent to
// the mode.
func (t *tx) setACL(n *schema.Inode, op *cfs.Op) cfs.Kind {
	a, k := perm.ParseACL(op.Value)
	if k == cfs.KindOK {
		k = perm.CheckSetACL(t.caller(), &n.Attr, op.Name, a)
	}
	switch {
	case k != cfs.KindOK, op.Name == cfs.XattrACLDefault && !n.IsDir():
		return k
	case n.Flags&schema.ACLFlag(op.Name) == 0 && a != nil && !t.xattrFits(n.Ino, op.Name, len(op.Value)):
		return cfs.NoSpace
	}
	if op.Name == cfs.XattrACLAccess && a != nil {
		n.Mode = perm.ChmodMode(t.caller(), n.GID, n.Mode&^0o777|a.Mode())
		if op.Flags&cfs.XattrKillSgid != 0 {
			n.Mode &^= cfs.ModeSetgid
		}
		if a.IsMode() {
			a = nil
		}
	}
	t.storeACL(n, op.Name, a)
	return cfs.KindOK
}

// chmod gives an inode permission bits; its ACL follows.
func (t *tx) chmod(n *schema.Inode, mode uint32) cfs.Kind {
	n.Mode = n.Mode&cfs.ModeType | mode&cfs.ModePerm
	if n.Flags&schema.HasACL == 0 {
		return cfs.KindOK
	}
	a, k := t.acl(n.Ino, cfs.XattrACLAccess)
	if k != cfs.KindOK {
		return k
	}
	a.Chmod(mode)
	t.storeACL(n, cfs.XattrACLAccess, a)
	return cfs.KindOK
}

// inheritACL gives a new inode the default ACL of its directory; without one the umask
// counts.
func (t *tx) inheritACL(n, dir *schema.Inode, umask uint32) cfs.Kind {
	if n.Mode&cfs.ModeType == cfs.ModeSymlink {
		return cfs.KindOK
	}
	if dir.Flags&schema.HasDefaultACL == 0 {
		n.Mode &^= umask & 0o777
		return cfs.KindOK
	}
	a, k := t.acl(dir.Ino, cfs.XattrACLDefault)
	if k != cfs.KindOK {
		return k
	}
	if n.IsDir() {
		t.storeACL(n, cfs.XattrACLDefault, a)
	}
	if n.Mode = a.Inherit(n.Mode); !a.IsMode() {
		t.storeACL(n, cfs.XattrACLAccess, a)
	}
	return cfs.KindOK
}
