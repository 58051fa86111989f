package perm

import "github.com/claudefs/claudefs/cfs"

// CapabilityXattr holds a program's file capabilities. It is removed whenever [ClearSetID] applies.
const CapabilityXattr = "security.capability"

const groupExec = Exec << 3

// HasSetID reports whether mode has the set-user-ID or set-group-ID bit.
func HasSetID(mode uint32) bool { return mode&(cfs.ModeSetuid|cfs.ModeSetgid) != 0 }

// ClearSetID returns the mode of a non-directory after a change of owner, or after a write or
// truncation by an unprivileged caller.
//
// Set-group-ID without group execute grants nothing, and is kept if member is true: the caller is
// in the file's group or privileged. cfs.SetKillPriv without Cred.Enforce behaves as for a member.
func ClearSetID(mode uint32, member bool) uint32 {
	if mode&groupExec != 0 || !member {
		mode &^= cfs.ModeSetgid
	}
	return mode &^ cfs.ModeSetuid
}

// ChmodMode returns the mode that a chmod by the caller gives an inode of group gid. Only a member
// may set set-group-ID.
func ChmodMode(cred cfs.Cred, gid, mode uint32) uint32 {
	if !ActsAsMember(cred, gid) {
		mode &^= cfs.ModeSetgid
	}
	return mode
}

// CreateMode removes the set-ID bits that the caller may not give to a new inode in dir. mode
// includes the type. A new directory inherits set-group-ID afterwards.
func CreateMode(cred cfs.Cred, dir *cfs.Attr, mode uint32) uint32 {
	switch {
	case cred.UID == 0:
	case mode&cfs.ModeType == cfs.ModeDir:
		mode &^= cfs.ModeSetuid | cfs.ModeSetgid
	case dir.Mode&cfs.ModeSetgid != 0 && mode&groupExec != 0 && !InGroup(cred, dir.GID):
		mode &^= cfs.ModeSetgid
	}
	return mode
}

// IsPrivileged reports whether an inode can give the powers of root to its users: it is a device
// node other than a whiteout, or a regular file that is set-user-ID or set-group-ID for ID 0.
func IsPrivileged(a *cfs.Attr) bool {
	switch a.Mode & cfs.ModeType {
	case cfs.ModeBlock:
		return true
	case cfs.ModeChar:
		return a.Rdev != 0
	case cfs.ModeRegular:
		asUser := a.Mode&cfs.ModeSetuid != 0 && a.UID == 0
		asGroup := a.Mode&cfs.ModeSetgid != 0 && a.GID == 0
		return asUser || asGroup
	}
	return false
}

// GivesPrivilege reports whether a change of mode or owner leaves an inode privileged.
func GivesPrivilege(was, now *cfs.Attr) bool {
	same := was.Mode == now.Mode && was.UID == now.UID && was.GID == now.GID
	return !same && IsPrivileged(now)
}
