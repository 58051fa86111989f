package cfs

import (
	"crypto/sha256"
	"encoding/binary"
	"time"
)

const (
	// ContestTime is how long a change of a directory's entries keeps other clients from buffering
	// claims in it.
	ContestTime = 15 * time.Minute
	// MaxClaimIDs bounds those of a ReplayAdmit.
	MaxClaimIDs = MaxXattrValue / 8
	// MaxRemovedClaims bounds the names that the cluster remembers for a session, which has claimed
	// them and from which others have removed them (LevelSafeguards). The removal of a name that is
	// forgotten breaks its claim.
	MaxRemovedClaims = 8192
)

// ReplayStep is what an OpReplay does.
//
// The suspension of a session that can replay begins an absence, which the log index of that
// suspension identifies. Other sessions then ignore its leases, and its commands are refused. When
// its client returns, the session is admitted. The client commits what it has buffered, returns all
// leases, and ends the absence.
type ReplayStep uint32

// The steps.
const (
	// ReplayEnable records that the session's client can replay, and ReplayDisable that it cannot.
	// The latter is Conflict during an absence.
	ReplayEnable ReplayStep = iota + 1
	ReplayDisable
	// ReplayAdmit admits the session {Index: the last log index that its client heard of, Value: the
	// little-endian ClaimIDs of its uncommitted operations}. It is Conflict if another session has
	// broken one of its claims.
	ReplayAdmit
	// ReplayEnd ends the absence {Index}. Any other absence is Conflict.
	ReplayEnd
	// ReplayRelease ends some of a suspended session's holds of inodes without a name.
	ReplayRelease
	// ReplayBreakLease ends a suspended session's lock lease {Ino, Lock: Kind}, which breaks its
	// LockClaimID (LevelDelegations).
	ReplayBreakLease
	// ReplayBreakOwner removes the locks of one owner of a suspended session {Ino, Lock: Kind and
	// Owner}, and fences the file: the session cannot write it for the rest of its absence.
	// ReplayAdmit is Conflict from then on (LevelContainment, like the following steps).
	ReplayBreakOwner
	// ReplayFence fences the files whose broken lock leases had locks under them {Index and Value:
	// as for ReplayAdmit}.
	ReplayFence
	// ReplayAdmitFenced admits a session whose client has dropped the changes that relied on its
	// broken locks and claims {Index: as of which it knows those, Value: as for ReplayAdmit}.
	ReplayAdmitFenced
)

// OwnerClaimID returns the hash that stands for the locks of one owner on a file. It is larger than
// any User.
func OwnerClaimID(i Ino, kind LockKind, owner uint64) uint64 {
	return 1<<63 | ClaimID(i, string(binary.LittleEndian.AppendUint64([]byte{'/', byte(kind)}, owner)))
}

// ClaimID returns the hash by which a name in a directory is compared during an absence.
func ClaimID(dir Ino, name string) uint64 {
	sum := sha256.Sum256(append(binary.LittleEndian.AppendUint64(nil, uint64(dir)), name...))
	return binary.LittleEndian.Uint64(sum[:])
}

// ClaimIDs returns the IDs of the name that an operation claims, and of the empty name in its
// directory, which stands for the removal of that. It returns nil if op is no claim.
func (op *Op) ClaimIDs() []uint64 {
	switch {
	case !op.Claim:
		return nil
	case op.Kind == OpRename:
		return []uint64{ClaimID(op.NewDir, op.NewName), ClaimID(op.NewDir, "")}
	}
	return []uint64{ClaimID(op.Dir, op.Name), ClaimID(op.Dir, "")}
}
