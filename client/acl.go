package client

import (
	"bytes"
	"context"
	"slices"
	"sync"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/perm"
)

// inheritedACLs are the ACLs of an inode. They are all extended attributes of a new one, and are
// never modified.
type inheritedACLs struct {
	access    perm.ACL // nil if the mode says it all; the entries for the mode may be outdated
	inherited perm.ACL // a directory's default ACL, or nil
}

// noACLs returns the value that all inodes without extended attributes share.
var noACLs = sync.OnceValue(func() *inheritedACLs { return new(inheritedACLs) })

// inherit applies the directory's default ACL to a new inode, or the umask if that is nil.
func inherit(a *cfs.Attr, defaultACL perm.ACL, umask uint32) *inheritedACLs {
	if defaultACL == nil {
		a.Mode &^= umask & 0o777
		return noACLs()
	}
	acls := &inheritedACLs{access: slices.Clone(defaultACL)}
	if a.Mode = acls.access.Inherit(a.Mode); acls.access.IsMode() {
		acls.access = nil
	}
	if a.IsDir() {
		acls.inherited = defaultACL
	}
	return acls
}

// value returns an extended attribute of an inode with this mode, or nil.
func (x *inheritedACLs) value(name string, mode uint32) []byte {
	switch {
	case name == cfs.XattrACLAccess && x.access != nil:
		acl := slices.Clone(x.access)
		acl.Chmod(mode)
		return acl.Encode()
	case name == cfs.XattrACLDefault && x.inherited != nil:
		return x.inherited.Encode()
	}
	return nil
}

func (x *inheritedACLs) names() (names []string) {
	if x.access != nil {
		names = append(names, cfs.XattrACLAccess)
	}
	if x.inherited != nil {
		names = append(names, cfs.XattrACLDefault)
	}
	return names
}

// knownXattrs returns an inode's attributes and all its extended attributes, or nil for those if
// they are unknown. A listing shows that there are none. Those of an inode that this client has
// created are known while it has the exclusive lease.
func (v *localView) knownXattrs(i cfs.Ino) (cfs.Attr, *inheritedACLs) {
	a, ok := v.attr(i)
	if !ok {
		return a, nil
	}
	if n := v.inodes.find(i); n != nil {
		if acls := n.xattrs.Load(); acls != nil {
			return a, acls
		}
	}
	if v.cache.HasNoXattrs(&a) {
		return a, noACLs()
	}
	return a, nil
}

// trivialACL reports whether op changes at most the mode of an exclusively leased inode, as it does
// for cp -a or sed -i. It returns the equivalent change of attributes, which can be deferred.
func (v *localView) trivialACL(cred cfs.Cred, op *cfs.Op) (mask cfs.SetMask, a cfs.Attr, ok bool) {
	if op.Name != cfs.XattrACLAccess && op.Name != cfs.XattrACLDefault || cred.Enforce || op.Flags&^cfs.XattrKillSgid != 0 || v.readOnly() {
		return 0, a, false
	}
	_, leased := v.inodes.exclusiveAttr(op.Ino)
	a, acls := v.knownXattrs(op.Ino)
	if !leased || acls == nil {
		return 0, a, false
	}
	if op.Kind == cfs.OpRemoveXattr {
		return 0, a, acls.value(op.Name, a.Mode) == nil
	}
	acl, kind := perm.ParseACL(op.Value)
	if kind != cfs.KindOK || acl == nil {
		return 0, a, false
	}
	if op.Name == cfs.XattrACLDefault {
		return cfs.SetMode, a, bytes.Equal(acls.value(op.Name, a.Mode), acl.Encode())
	}
	if a.Mode = a.Mode&^0o777 | acl.Mode(); op.Flags != 0 {
		a.Mode &^= cfs.ModeSetgid
	}
	return cfs.SetMode, a, acls.access == nil && acl.IsMode() || bytes.Equal(acls.value(op.Name, a.Mode), acl.Encode())
}

// loadDefaultACL reports whether the default ACL of an exclusively leased directory is known. It
// queries that once.
func (wb *writeBehind) loadDefaultACL(ctx context.Context, d *inode) bool {
	d.mu.Lock()
	known, changing, version := d.queued.defaultACL != nil, d.queued.aclSets > 0, d.queued.aclVersion
	d.mu.Unlock()
	if known || changing {
		return known
	}
	value, err := wb.getXattr(ctx, d.ino, cfs.XattrACLDefault)
	var acl perm.ACL
	kind := cfs.KindOf(err)
	if err == nil {
		acl, kind = perm.ParseACL(value)
	}
	if kind != cfs.KindOK && kind != cfs.NoAttr {
		return false
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.state.State().IsExclusive() && d.queued.aclVersion == version {
		d.queued.defaultACL = &acl
	}
	return d.queued.defaultACL != nil
}

// changesACL records that a command may change a default ACL, until over is called.
func (wb *writeBehind) changesACL(i cfs.Ino, name string) (over func()) {
	n := wb.inodes.find(i)
	if name != cfs.XattrACLDefault || n == nil {
		return func() {}
	}
	by := func(d int) {
		n.mu.Lock()
		defer n.mu.Unlock()
		n.queued.defaultACL = nil
		n.queued.aclSets += d
		n.queued.aclVersion++
	}
	by(1)
	return func() { by(-1) }
}
