package ops

import "github.com/claudefs/claudefs/cfs"

// variant is a use of an operation kind that some rule treats differently from its other uses. Each
// is defined only for the kinds whose rows name it.
type variant uint8

const (
	_ variant = iota // A row that names no variant must not match one by accident.

	resizes          // a setattr or merge that sets the size
	recordsRead      // a setattr that only advances the access time
	accepted         // a write that the application has already seen succeed
	keepsVictim      // an unlink or rename whose victim stays open in some session
	queuedRemoval    // an unlink or rename of a known inode, made under the directory's lease
	hasPurgeFlags    // an unlink with flags; see Purge
	prunesDir        // see PruneDir
	checksSuperseded // see Surrender
	approvedByLeader // an Acquire that the leader has approved
	locksForWriting  // a lock that excludes readers, and was not already granted under a lease
	takesLockOver    // see LockTakeover
	hasLeaseFlags    // a lock with the flags of lock leases
	takesRanges      // see RangeHolder
	createsVolume    // see SetVolume
	hasVolumeFlags   // a scratch or inheriting volume
	limitsMounted    // a schedule with a MountedLimit
	takesService     // see Service
)

// matches reports whether op is of the variant.
func (v variant) matches(op *cfs.Op) bool {
	switch v {
	case resizes:
		return op.Mask&cfs.SetSize != 0
	case recordsRead:
		return op.Mask == cfs.SetRelatime
	case accepted:
		return op.Attr.MtimeNS != 0
	case keepsVictim:
		return op.Hold || len(op.Holds) > 0
	case queuedRemoval:
		return op.Lease && op.Ino != 0
	case hasPurgeFlags, hasLeaseFlags:
		return op.Flags != 0
	case prunesDir:
		return IsPruneDir(op)
	case checksSuperseded:
		return AsSurrender(op).FailIfSuperseded
	case approvedByLeader:
		return AsAcquire(op).Approved
	case locksForWriting:
		return op.Lock.Type == cfs.LockWrite && op.Flags&cfs.LockUnderLease == 0
	case takesLockOver:
		return IsLockTakeover(op)
	case takesRanges:
		return AsRangeHolder(op).Holds
	case createsVolume:
		return AsSetVolume(op).Create
	case hasVolumeFlags:
		return AsSetVolume(op).Flags != 0
	case limitsMounted:
		return AsSetSchedule(op).MountedLimit != 0
	case takesService:
		return AsService(op).Step == cfs.ServiceTake
	}
	return false
}
