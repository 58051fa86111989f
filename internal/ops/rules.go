package ops

import "github.com/claudefs/claudefs/cfs"

// MayPropose reports whether a peer with a role may send an operation of a kind.
func MayPropose(role cfs.Role, kind cfs.OpKind) bool { return rowOf(kind).roles.has(role) }

// HasLeaderFields reports whether an operation has a field that only the leader may set.
func HasLeaderFields(op *cfs.Op) bool {
	return len(op.Holds) > 0 || rowOf(op.Kind).leaderOnly.holds(op)
}

// MustBeAlone reports whether an operation must be the only one in its command.
func MustBeAlone(op *cfs.Op) bool { return rowOf(op.Kind).alone.holds(op) }

// OnReadOnlySite returns what a read-only site does with an operation. It allows every change that
// was made under an exclusive lease, because the application has seen that succeed.
func OnReadOnlySite(op *cfs.Op) Verdict {
	if _, leased := LeasedInode(op); leased {
		return Allow
	}
	return rowOf(op.Kind).readOnlySite.verdict(op)
}

// OnReadOnlyGrant returns what happens to an operation in a volume that its client may only read.
func OnReadOnlyGrant(op *cfs.Op) Verdict { return rowOf(op.Kind).readOnlyGrant.verdict(op) }

// OnFullDisk returns what the leader does with an operation while the metadata disks are using
// their reserve. It allows those that free space, and those that reads and repairs need.
func OnFullDisk(op *cfs.Op) Verdict { return rowOf(op.Kind).fullDisk.verdict(op) }

// OnFencedUser returns what a client does with an operation whose user has been fenced since the
// call began. It refuses changes of files, and allows those of the session's own state.
func OnFencedUser(op *cfs.Op) Verdict { return rowOf(op.Kind).fencedUser.verdict(op) }

// Names returns what an operation does to directory entries.
func Names(op *cfs.Op) NameEffect {
	if op.Name == "" || !op.Kind.Valid() {
		return KeepsNames
	}
	return rowOf(op.Kind).names
}

// KeepsContent reports whether an operation leaves the bytes and the size of op.Ino as they are.
func KeepsContent(op *cfs.Op) bool { return rowOf(op.Kind).keepsContent.holds(op) }

// EndsOrphan reports whether the client is done with an inode that op leaves without a name.
func EndsOrphan(op *cfs.Op) bool { return rowOf(op.Kind).endsOrphan.holds(op) }

// ReplacesBlindly reports whether an operation replaces the content or the name of op.Ino, although
// the clients that have this file open have not been notified of its author.
func ReplacesBlindly(c *cfs.Command, op *cfs.Op) bool {
	replayed, fromOtherSite := c.Absence != 0, op.Kind == cfs.OpMerge
	unknownAuthor := replayed || fromOtherSite
	return unknownAuthor && rowOf(op.Kind).replacesFile.holds(op)
}

// LeasedInode returns the one inode whose exclusive lease an operation claims to have. It returns
// false if the operation claims none.
func LeasedInode(op *cfs.Op) (cfs.Ino, bool) {
	switch {
	case op.Kind == cfs.OpCreate:
		// Its Lease asks for a new lease. Only a holder of the directory chooses the inode number.
		return op.Dir, op.Ino != 0
	case !op.Lease:
		return 0, false
	case op.Kind.Valid() && rowOf(op.Kind).names != KeepsNames:
		return op.Dir, true
	}
	return op.Ino, true
}
