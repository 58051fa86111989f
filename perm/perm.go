package perm

import (
	"slices"

	"github.com/claudefs/claudefs/cfs"
)

// The permissions, as the bits of one class in a mode.
const (
	Exec  = 1 // for a directory, to look up names in it
	Write = 2
	Read  = 4
)

// InGroup reports whether gid is the caller's primary group or one of its supplementary groups.
func InGroup(cred cfs.Cred, gid uint32) bool {
	return cred.GID == gid || slices.Contains(cred.Groups, gid)
}

// Allowed reports whether the caller has all the wanted permissions on an inode. acl is the inode's
// access ACL, or nil. User 0 has every permission.
//
// As in Linux, the owner's bits apply to the owner. For others the ACL applies, unless the group
// class has no permission, and otherwise the group's or the others' bits.
func Allowed(cred cfs.Cred, a *cfs.Attr, acl ACL, want uint32) bool {
	have := a.Mode
	switch {
	case cred.UID == 0:
		return true
	case cred.UID == a.UID:
		have >>= 6
	case acl != nil && a.Mode&0o070 != 0:
		return acl.allows(cred, a.GID, want)
	case InGroup(cred, a.GID):
		have >>= 3
	}
	return have&want == want
}

// NeedsACL reports whether the inode's ACL can affect the result of [Allowed] for the caller.
func NeedsACL(cred cfs.Cred, a *cfs.Attr) bool {
	return !ActsAsOwner(cred, a) && a.Mode&0o070 != 0
}

// ActsAsOwner reports whether the caller is the inode's owner or user 0.
func ActsAsOwner(cred cfs.Cred, a *cfs.Attr) bool { return cred.UID == 0 || cred.UID == a.UID }

// ActsAsMember reports whether the caller is a member of the group or user 0.
func ActsAsMember(cred cfs.Cred, gid uint32) bool { return cred.UID == 0 || InGroup(cred, gid) }

// Check is like [Allowed], but returns cfs.KindOK or cfs.Access.
func Check(cred cfs.Cred, a *cfs.Attr, acl ACL, want uint32) cfs.Kind {
	if !Allowed(cred, a, acl, want) {
		return cfs.Access
	}
	return cfs.KindOK
}

// CheckRemove checks that the caller may remove or replace the entry of victim in dir. In a sticky
// directory, the caller must own one of them.
func CheckRemove(cred cfs.Cred, dir *cfs.Attr, dirACL ACL, victim *cfs.Attr) cfs.Kind {
	switch {
	case !Allowed(cred, dir, dirACL, Write|Exec):
		return cfs.Access
	case dir.Mode&cfs.ModeSticky != 0 && !ActsAsOwner(cred, victim) && !ActsAsOwner(cred, dir):
		return cfs.Permission
	}
	return cfs.KindOK
}

// Inode is an inode's attributes and access ACL.
type Inode struct {
	Attr *cfs.Attr
	ACL  ACL
}

// Rename describes the inodes of a rename. Only directories need their ACL.
type Rename struct {
	FromDir, ToDir Inode
	Source         Inode
	Target         Inode // Attr is nil if the new name does not exist
	Exchange       bool
}

// CheckRename checks the permissions of a rename, and that the source may replace the target's
// type. The caller checks beforehand that no directory moves below itself.
func CheckRename(cred cfs.Cred, r *Rename) cfs.Kind {
	src, dst := r.Source.Attr, r.Target.Attr
	if dst != nil && dst.Ino == src.Ino {
		return cfs.KindOK
	}
	k := CheckRemove(cred, r.FromDir.Attr, r.FromDir.ACL, src)
	if k == cfs.KindOK && dst == nil {
		k = Check(cred, r.ToDir.Attr, r.ToDir.ACL, Write|Exec)
	} else if k == cfs.KindOK {
		k = CheckRemove(cred, r.ToDir.Attr, r.ToDir.ACL, dst)
	}
	switch {
	case k != cfs.KindOK:
		return k
	case dst == nil || r.Exchange:
	case src.IsDir() && !dst.IsDir():
		return cfs.NotDir
	case !src.IsDir() && dst.IsDir():
		return cfs.IsDir
	}
	// A directory that gets a new parent must be writable, because its ".." changes.
	mayMove := func(n Inode) bool {
		return r.FromDir.Attr.Ino == r.ToDir.Attr.Ino || !n.Attr.IsDir() || Allowed(cred, n.Attr, n.ACL, Write)
	}
	if !mayMove(r.Source) || r.Exchange && dst != nil && !mayMove(r.Target) {
		return cfs.Access
	}
	return cfs.KindOK
}

// CheckSetAttr checks that the caller may set the fields of a that mask names to those of to.
func CheckSetAttr(cred cfs.Cred, a *cfs.Attr, acl ACL, mask cfs.SetMask, to *cfs.Attr) cfs.Kind {
	if cred.UID == 0 {
		return cfs.KindOK
	}
	owner := cred.UID == a.UID
	set := func(bits cfs.SetMask) bool { return mask&bits != 0 }
	switch {
	case set(cfs.SetUID) && !(owner && to.UID == a.UID),
		set(cfs.SetGID) && !(owner && (to.GID == a.GID || InGroup(cred, to.GID))),
		set(cfs.SetMode|cfs.SetAtime|cfs.SetMtime|cfs.SetCtime) && !owner:
		return cfs.Permission
	case (set(cfs.SetSize) || set(cfs.SetKillPriv) && !owner) && !Allowed(cred, a, acl, Write):
		return cfs.Access
	}
	now := mask & (cfs.SetAtimeNow | cfs.SetMtimeNow)
	if set(cfs.SetSize) {
		now &^= cfs.SetMtimeNow // A truncation sets the mtime anyway.
	}
	switch {
	case owner || now == 0:
		return cfs.KindOK
	case now == cfs.SetAtimeNow|cfs.SetMtimeNow: // touch(1) needs only write permission.
		return Check(cred, a, acl, Write)
	}
	return cfs.Permission
}
