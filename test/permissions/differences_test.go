package permissions

import (
	"slices"

	"github.com/claudefs/claudefs/perm"
)

// verdict is the way in which a front end's result differs from the mount's.
type verdict string

const (
	refusesChange verdict = "refuses a change that the mount allows"
	givesLess     verdict = "gives less access"
	allowsChange  verdict = "allows a change that the mount refuses"
	givesMore     verdict = "gives more access"
)

// difference is an accepted difference from the mount.
type difference struct {
	frontEnds []string
	verdict   verdict
	ops       []operation
	reason    string
	applies   func(*trial) bool
}

func (d *difference) covers(frontEnd string, v verdict, tr *trial) bool {
	return slices.Contains(d.frontEnds, frontEnd) && d.verdict == v && slices.Contains(d.ops, tr.op) && d.applies(tr)
}

var nfs, nfs4, smb, s3 = []string{"NFSv3", "NFSv4"}, []string{"NFSv4"}, []string{"SMB"}, []string{"S3"}

// differences has only two entries that give more. The manual of NFS states both.
var differences = []difference{
	{nfs, givesMore, []operation{opChmod}, "a chmod that repeats the group bits shown keeps the ACL's mask", func(tr *trial) bool {
		shown := tr.old.access.parsed().PlainMode()
		onlyAddsExec := tr.mode != shown && tr.mode == shown|0o100
		isPrivate := tr.mode&0o077 == 0 && !onlyAddsExec
		return tr.old.hasMask() && tr.mode&0o070 == shown&0o070 && !isPrivate
	}},
	{nfs4, givesMore, []operation{opCopy}, "a copy inherits the directory's default ACL, and the client cannot remove it",
		func(tr *trial) bool { return tr.dir.defaults != nil && !tr.dir.defaults.parsed().IsMode() }},

	{nfs4, givesLess, []operation{opCopy}, "a copy has the narrowed mode and an inherited ACL, not the ACL of its original",
		func(tr *trial) bool { return tr.old.hasMask() || tr.dir.defaults != nil }},
	{nfs, givesLess, []operation{opAddExec}, "the client sends back the narrowed bits of others, and a chmod that changes nothing can make a file private",
		func(tr *trial) bool {
			shown := tr.old.access.parsed().PlainMode()
			return shown&0o007 != tr.old.access.parsed().Mode()&0o007 || shown&0o177 == 0o100
		}},
	{nfs, givesLess, []operation{opChmod}, "the mask stays, so the named entries stay in force; a mask without permissions would suspend them",
		func(tr *trial) bool { return tr.old.hasMask() && tr.mode&0o070 == 0 }},
	{smb, refusesChange, []operation{opDelete}, "Samba lists a directory to see that it is empty",
		func(tr *trial) bool { return tr.old.isDir && !tr.may(&tr.old, perm.Read) }},
	{smb, refusesChange, []operation{opRename}, "Samba renames a directory only in one that the caller may list",
		func(tr *trial) bool { return tr.old.isDir && !tr.may(&tr.dir, perm.Read) }},
	{s3, refusesChange, []operation{opReplace}, "a PUT replaces the file, so the caller must be able to delete it",
		func(tr *trial) bool { return !tr.mayDelete() }},
}
