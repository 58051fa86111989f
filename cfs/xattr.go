package cfs

import "strings"

// XattrClaim is the extended attribute of a volume's root that describes a Kubernetes claim. Pods
// get a subdirectory by a bind mount, so the permissions of that root do not apply to them.
const XattrClaim = "user.claudefs.csi"

// CheckXattrName returns KindOK if an extended attribute may have this name, and otherwise the
// reason why not. The namespaces user, trusted and security are stored, and the two ACLs.
func CheckXattrName(name string) Kind {
	switch {
	case name == "" || len(name) > MaxXattrName:
		return Range
	case strings.Contains(name, "\x00"):
		return Invalid
	case name == XattrACLAccess || name == XattrACLDefault:
		return KindOK
	}
	for _, p := range [...]string{"user.", "trusted.", "security."} {
		if name == p {
			return Invalid
		}
		if strings.HasPrefix(name, p) {
			return KindOK
		}
	}
	return Unsupported
}
