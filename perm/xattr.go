package perm

import (
	"strings"

	"github.com/claudefs/claudefs/cfs"
)

// XattrVisible reports whether a listing shows the caller an extended attribute.
func XattrVisible(cred cfs.Cred, name string) bool {
	return cred.UID == 0 || !strings.HasPrefix(name, "trusted.")
}

// CheckXattr checks that the caller may read or write an extended attribute; want is Read or Write.
// Changing an ACL also needs [CheckSetACL] or, for its removal, [ActsAsOwner].
func CheckXattr(cred cfs.Cred, a *cfs.Attr, acl ACL, name string, want uint32) cfs.Kind {
	denied := cfs.Permission
	if want == Read {
		denied = cfs.NoAttr
	}
	switch {
	case !XattrVisible(cred, name):
		return denied
	case strings.HasPrefix(name, "security."):
		if cred.UID != 0 && want == Write {
			return cfs.Permission
		}
	case strings.HasPrefix(name, "user."):
		switch {
		case !a.IsRegular() && !a.IsDir():
			return denied
		case a.IsDir() && a.Mode&cfs.ModeSticky != 0 && want == Write && !ActsAsOwner(cred, a):
			return cfs.Permission
		}
		return Check(cred, a, acl, want)
	}
	return cfs.KindOK
}

// CheckSetACL checks that the caller may make acl the inode's ACL of the given attribute name.
// Anyone may set an empty default ACL on a non-directory, which has no effect.
func CheckSetACL(cred cfs.Cred, a *cfs.Attr, name string, acl ACL) cfs.Kind {
	switch {
	case a.Mode&cfs.ModeType == cfs.ModeSymlink:
		return cfs.Unsupported
	case name == cfs.XattrACLDefault && !a.IsDir():
		if acl != nil {
			return cfs.Access
		}
	case !ActsAsOwner(cred, a):
		return cfs.Permission
	}
	return cfs.KindOK
}
