// Package perm holds the POSIX permission and ACL rules as pure functions, so that the metadata
// servers and the front ends apply the same ones.
//
//	if !perm.Allowed(cred, &attr, acl, perm.Read|perm.Write) {
//		return cfs.Access
//	}
//
// The rules and the order of their errors are those of Linux. User 0 has every capability, and
// Cred.Enforce is ignored. A function that takes an ACL wants the inode's access ACL, or nil if it
// has none; the caller may also pass nil if [NeedsACL] returns false.
package perm
