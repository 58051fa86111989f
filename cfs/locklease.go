package cfs

// A lock lease stands for all of a session's locks of one kind on a file. Others see it as a lock
// of the whole file, while the client grants locks up to its type by itself. The leader recalls it
// for a conflicting request, and the client then commits the locks that are in use.

// The Flags of OpLock.
const (
	// LockKeep asks to replace the session's locks, including the new one, by a lease of the
	// strongest type among them. Result.Session is set if that was possible. Until the lease is
	// returned, the session's requests without LockUnderLease or LockReturn are NoLease.
	LockKeep uint32 = 1 << iota
	// LockUnderLease marks a lock that the client has granted. Without a lease it does nothing.
	LockUnderLease
	// LockReturn ends the lease of Lock.Kind, if there is one.
	LockReturn
	// LockNoRecall makes a conflicting lease count as a lock. Without it the result is Busy and is
	// not saved, so that the leader can recall the lease and propose the command again.
	LockNoRecall
)

// MaxLeasedLocks bounds the locks under one lease, so that one command can return several leases.
const MaxLeasedLocks = 64

// LockClaimID returns the ID by which a client reports, after an absence, that it has locks under
// its lease on a file. It differs from the ClaimID of every name.
func LockClaimID(i Ino, kind LockKind) uint64 { return ClaimID(i, string([]byte{'/', byte(kind)})) }
