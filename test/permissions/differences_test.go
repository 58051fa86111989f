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

// differences has only one entry that gives more. The manual of NFS states it.
var differences = []difference{
	{nfs4, givesMore, []operation{opCopy}, "a copy inherits the directory's default ACL, and the client cannot remove it",
		func(tr *trial) bool { return tr.dir.defaults != nil && !tr.dir.defaults.parsed().IsMode() }},

	{nfs4, givesLess, []operation{opCopy}, "a copy has the narrowed mode and an inherited ACL, not the ACL of its original",
		func(tr *trial) bool { return tr.old.hasMask() || tr.dir.defaults != nil }},
	{nfs, refusesChange, []operation{opChmod, opAddExec}, "a mode that only adds to the one shown, and nothing for the group, may not be meant to reduce the mask",
		func(tr *trial) bool {
			stored, shown := tr.old.access.parsed().Mode(), tr.old.access.parsed().PlainMode()
			asked := tr.mode
			if tr.op == opAddExec {
				asked = shown | 0o100
			}
			onlyAdds := asked != shown && asked&shown == shown
			return onlyAdds && asked&0o070 == shown&0o070 && stored&0o070 != shown&0o070
		}},
	{nfs, givesLess, []operation{opAddExec}, "the client sends back the narrowed bits of others, and those of the group if the owner could already execute",
		func(tr *trial) bool {
			stored, shown := tr.old.access.parsed().Mode(), tr.old.access.parsed().PlainMode()
			repeatsNarrowedMode := shown&0o100 != 0 && shown != stored
			return shown&0o007 != stored&0o007 || repeatsNarrowedMode
		}},
	{smb, refusesChange, []operation{opDelete}, "Samba lists a directory to see that it is empty",
		func(tr *trial) bool { return tr.old.isDir && !tr.may(&tr.old, perm.Read) }},
	{smb, refusesChange, []operation{opRename}, "Samba renames a directory only in one that the caller may list",
		func(tr *trial) bool { return tr.old.isDir && !tr.may(&tr.dir, perm.Read) }},
	{s3, refusesChange, []operation{opReplace}, "a PUT replaces the file, so the caller must be able to delete it",
		func(tr *trial) bool { return !tr.mayDelete() }},
}
