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
