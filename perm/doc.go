// Package perm holds the POSIX permission and ACL rules as pure functions, so that the metadata
// servers and the front ends apply the same ones.
//
//	if !perm.Allowed(cred, &attr, acl, perm.Read|perm.Write) {
//		return cfs.Access
//	}
package perm
