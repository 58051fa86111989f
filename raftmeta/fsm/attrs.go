package fsm

import (
	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/perm"
	"github.com/claudefs/claudefs/raftmeta/fsm/internal/schema"
)

func (t *tx) setAttr(op *cfs.Op, res *cfs.Result) cfs.Kind {
	if op.Mask == cfs.SetRelatime {
		return t.accessed(op, res)
	}
	n, ok := t.inode(op.Ino)
	if !ok {
		return cfs.Stale
	}
	a := &op.Attr
	if op.Mask&cfs.SetSize != 0 {
		if k := sizeable(n, a.Size); k != cfs.KindOK {
			return k
		}
	}
	if k := perm.CheckSetAttr(t.caller(), &n.Attr, t.accessACL(n), op.Mask, a); k != cfs.KindOK {
		return k
	}
	if op.Mask&cfs.SetSize != 0 {
		if k := t.setSize(n, a.Size); k != cfs.KindOK {
			return k
		}
	}
	if k := t.mayChangeGroup(n, op); k != cfs.KindOK {
		return k
	}
	was := n.Attr
	if k := t.setOwner(n, op); k != cfs.KindOK {
		return k
	}
	if op.Mask&cfs.SetKillPriv != 0 {
		t.killPriv(n)
	}
	if t.unprivileged() && perm.GivesPrivilege(&was, &n.Attr) {
		return cfs.Permission
	}
	switch {
	case op.Mask&cfs.SetAtimeNow != 0:
		n.AtimeNS = t.Now
	case op.Mask&cfs.SetAtime != 0:
		n.AtimeNS = a.AtimeNS
	}
	switch {
	case op.Mask&cfs.SetMtimeNow != 0:
		n.MtimeNS = t.Now
	case op.Mask&cfs.SetMtime != 0:
		n.MtimeNS = a.MtimeNS
	}
	switch {
	case op.Mask&cfs.SetCtime != 0:
		n.CtimeNS = a.CtimeNS
	case op.Lease && op.AtNS > 0 && t.Level() >= cfs.LevelDirectories:
		// A later rename or unlink by the lease holder may have overtaken this deferred change.
		n.CtimeNS = max(n.CtimeNS, t.Now)
	default:
		n.CtimeNS = t.Now
	}
	if op.Mask&(cfs.SetMode|cfs.SetUID|cfs.SetGID) != 0 {
		t.absences.noteChange(n, schema.Perms)
		t.changedPermissions(n)
	}
	if op.Mask&(cfs.SetAtime|cfs.SetAtimeNow|cfs.SetMtime|cfs.SetMtimeNow) != 0 {
		t.absences.noteChange(n, schema.Times)
	}
	t.putInode(n)
	res.Attr = n.Attr
	return cfs.KindOK
}

// setOwner changes mode, owner and group, and clears what goes with them where nobody
// else sees to that.
func (t *tx) setOwner(n *schema.Inode, op *cfs.Op) cfs.Kind {
	if t.cred.Enforce && op.Mask&(cfs.SetUID|cfs.SetGID) != 0 {
		t.killPriv(n)
	}
	if op.Mask&cfs.SetUID != 0 {
		n.UID = op.Attr.UID
	}
	if op.Mask&cfs.SetGID != 0 {
		n.GID = op.Attr.GID
	}
	if op.Mask&cfs.SetMode == 0 {
		return cfs.KindOK
	}
	return t.chmod(n, perm.ChmodMode(t.caller(), n.GID, op.Attr.Mode))
}

// killPriv clears the set-ID bits and the file capabilities of a non-directory.
func (t *tx) killPriv(n *schema.Inode) {
	if n.IsDir() {
		return
	}
	n.Mode = perm.ClearSetID(n.Mode, perm.ActsAsMember(t.caller(), n.GID))
	if t.features().registers && t.xattr(n.Ino, perm.CapabilityXattr) != nil {
		t.versions.changedXattr(n, perm.CapabilityXattr)
	}
	t.del(schema.XattrKey(n.Ino, perm.CapabilityXattr))
}

// sizeable refuses to give an inode a size that it cannot have.
func sizeable(n *schema.Inode, size uint64) cfs.Kind {
	switch {
	case n.IsDir():
		return cfs.IsDir
	case !n.IsRegular():
		return cfs.Invalid
	case size > cfs.MaxFileSize:
		return cfs.TooLarge
	}
	return cfs.KindOK
}

// setSize truncates or extends a regular file; what it extends by is a hole.
func (t *tx) setSize(n *schema.Inode, size uint64) cfs.Kind {
	if size < n.Size {
		if k := t.truncate(n, size); k != cfs.KindOK {
			return k
		}
		t.outbox.publishEdit(n, size, nil)
	}
	if t.wrote(n); size <= n.Size {
		t.absences.noteChange(n, schema.Shape)
	}
	n.Size = size
	n.MtimeNS = t.Now
	return cfs.KindOK
}

func (t *tx) setXattr(op *cfs.Op, res *cfs.Result) cfs.Kind {
	if op.Flags&^(cfs.XattrCreate|cfs.XattrReplace|cfs.XattrKillSgid) != 0 {
		return cfs.Invalid
	}
	digest := t.isDigest(op.Name)
	if k := cfs.CheckXattrName(op.Name); k != cfs.KindOK && !digest {
		return k
	}
	if len(op.Value) > cfs.MaxXattrValue {
		return cfs.TooBig
	}
	n, ok := t.inode(op.Ino)
	if !ok {
		return cfs.Stale
	}
	k := t.mayXattr(n, op.Name, mayWrite)
	switch {
	case k != cfs.KindOK:
	case t.guardsXattr(n, op):
		k = cfs.Permission
	case digest:
		k = t.setDigest(n, op)
	case schema.ACLFlag(op.Name) != 0:
		k = t.setACL(n, op)
	default:
		k = t.setValue(n, op)
	}
	if k != cfs.KindOK {
		return k
	}
	t.versions.changedXattr(n, op.Name)
	if t.absences.noteChange(n, schema.Perms); op.Name == cfs.XattrACLAccess {
		t.changedPermissions(n)
	}
	t.touch(n)
	res.Attr = n.Attr
	return cfs.KindOK
}

// setValue is setXattr of what is only kept.
func (t *tx) setValue(n *schema.Inode, op *cfs.Op) cfs.Kind {
	key := schema.XattrKey(n.Ino, op.Name)
	switch _, exists := t.Get(key); {
	case exists && op.Flags&cfs.XattrCreate != 0:
		return cfs.Exists
	case !exists && op.Flags&cfs.XattrReplace != 0:
		return cfs.NoAttr
	case !t.xattrFits(n.Ino, op.Name, len(op.Value)):
		return cfs.NoSpace
	}
	t.storeXattr(n, op.Name, op.Value)
	return cfs.KindOK
}

// xattrFits reports that an inode has room for an attribute, in the place of the one of that name: in the list of names, each
// with its NUL, and for all together.
func (t *tx) xattrFits(i cfs.Ino, name string, size int) bool {
	names := len(name) + 1
	total := names + size
	prefix := schema.Key(schema.PrefixXattr, uint64(i))
	t.Scan(prefix, schema.After(prefix), func(k, v []byte) bool {
		if other := k[len(prefix):]; string(other) != name {
			names += len(other) + 1
			total += len(other) + 1 + len(v)
		}
		return total <= cfs.MaxXattrBytes
	})
	return names <= cfs.MaxXattrList && total <= cfs.MaxXattrBytes
}

func (t *tx) removeXattr(op *cfs.Op, res *cfs.Result) cfs.Kind {
	if k := cfs.CheckXattrName(op.Name); k != cfs.KindOK {
		return k
	}
	n, ok := t.inode(op.Ino)
	if !ok {
		return cfs.Stale
	}
	k := t.mayXattr(n, op.Name, mayWrite)
	if k == cfs.KindOK && schema.ACLFlag(op.Name) != 0 && !perm.ActsAsOwner(t.caller(), &n.Attr) {
		k = cfs.Permission
	}
	if k != cfs.KindOK {
		return k
	}
	key := schema.XattrKey(op.Ino, op.Name)
	if _, exists := t.Get(key); !exists {
		if schema.ACLFlag(op.Name) != 0 { // the mode says it all already
			res.Attr = n.Attr
			return cfs.KindOK
		}
		return cfs.NoAttr
	}
	if t.guardsXattr(n, op) {
		return cfs.Permission
	}
	t.del(key)
	n.Flags &^= schema.ACLFlag(op.Name)
	t.versions.changedXattr(n, op.Name)
	if t.absences.noteChange(n, schema.Perms); op.Name == cfs.XattrACLAccess {
		t.changedPermissions(n)
	}
	t.touch(n)
	res.Attr = n.Attr
	return cfs.KindOK
}
