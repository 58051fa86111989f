package fsm

import (
	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/perm"
)

// hasACL and hasDefaultACL say that an inode has a row of that name, which spares
// most a look for it.
const (
	hasACL uint8 = 1 << iota
	hasDefaultACL
	// linkable: made without a name, and may still get its first one.
	linkable
	// hasDigest marks a file with a cfs.XattrDigest row.
	hasDigest

	inodeFlags = hasACL | hasDefaultACL | linkable | hasDigest
)

// aclFlag is the flag of an ACL's attribute, 0 for another attribute.
func aclFlag(name string) uint8 {
	switch name {
	case cfs.XattrACLAccess:
		return hasACL
	case cfs.XattrACLDefault:
		return hasDefaultACL
	}
	return 0
}

// acl loads an ACL that an inode has.
func (t *tx) acl(i cfs.Ino, name string) (perm.ACL, cfs.Kind) {
	key := xattrKey(i, name)
	b, ok := load(t, key, decodeBytes)
	a, k := perm.ParseACL(b)
	if !ok || k != cfs.KindOK || a == nil {
		t.corrupt(key)
		return nil, cfs.Corrupt
	}
	return a, cfs.KindOK
}

// storeACL stores an ACL, or takes it away where it is nil.
func (t *tx) storeACL(n *inode, name string, a perm.ACL) {
	if a == nil {
		n.flags &^= aclFlag(name)
		t.del(xattrKey(n.Ino, name))
		return
	}
	n.flags |= aclFlag(name)
	t.set(xattrKey(n.Ino, name), encodeBytes(a.Encode()))
}

// setACL sets an ACL. An access ACL also sets the mode, and is not stored if it is equivalent to
// the mode.
func (t *tx) setACL(n *inode, op *cfs.Op) cfs.Kind {
	a, k := perm.ParseACL(op.Value)
	if k == cfs.KindOK {
		k = perm.CheckSetACL(t.caller(), &n.Attr, op.Name, a)
	}
	switch {
	case k != cfs.KindOK, op.Name == cfs.XattrACLDefault && !n.IsDir():
		return k
	case n.flags&aclFlag(op.Name) == 0 && a != nil && !t.xattrFits(n.Ino, op.Name, len(op.Value)):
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
func (t *tx) chmod(n *inode, mode uint32) cfs.Kind {
	n.Mode = n.Mode&cfs.ModeType | mode&cfs.ModePerm
	if n.flags&hasACL == 0 {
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
func (t *tx) inheritACL(n, dir *inode, umask uint32) cfs.Kind {
	if n.Mode&cfs.ModeType == cfs.ModeSymlink {
		return cfs.KindOK
	}
	if dir.flags&hasDefaultACL == 0 {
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
