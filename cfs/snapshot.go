package cfs

import (
	"strings"
	"time"
)

// SnapshotsDirName is the unlisted directory in which a directory's snapshots appear, and its past
// in those of its ancestors. It exists only while there are any.
const SnapshotsDirName = ".snapshots"

// The limits of snapshots.
const (
	MaxSnapshots        = 8192 // in a cluster
	MaxSchedules        = 4096 // in a cluster
	MaxScheduleName     = 64
	MinSnapshotInterval = time.Second
	MaxSnapshotInterval = time.Duration(1<<62 - 1)
	// DefaultMountedLimit is the default of Schedule.MountedLimit.
	DefaultMountedLimit = 7 * 24 * time.Hour
)

// An inode in a snapshot has its own number: {1, site 1 bit, slot 14 bits, counter 48 bits}. Slots
// are assigned in turn. Slot 0 stands for the SnapshotsDirName directory of the inode.
const (
	snapshotBit Ino = 1 << 63
	// InheritedBit, which no counter reaches, marks an inode that was reached through the
	// SnapshotsDirName of a directory below the snapshot's root. A kernel allows a directory only one
	// path, and would otherwise move it away from a program that walks the snapshot.
	InheritedBit Ino = 1 << 47
	// MaxSnapshotSlot is the highest slot.
	MaxSnapshotSlot = 1<<14 - 2
)

// InSnapshot returns the number of a live inode in the snapshot that has a slot.
func (i Ino) InSnapshot(slot uint16) Ino {
	return snapshotBit | Ino(i.Site()&1)<<62 | Ino(slot)<<48 | Ino(i.Counter())
}

// SnapshotsDir returns the number of a live directory's SnapshotsDirName directory.
func (i Ino) SnapshotsDir() Ino { return i.InSnapshot(0) }

// IsSnapshotsDir reports whether the inode is a SnapshotsDirName directory.
func (i Ino) IsSnapshotsDir() bool { return i.IsSnapshot() && i.SnapshotSlot() == 0 }

// MayInherit reports whether a name that a directory lacks may still exist because an ancestor has
// snapshots.
func (i Ino) MayInherit(name string) bool {
	return i.IsSnapshotsDir() || name == SnapshotsDirName && !i.IsSnapshot()
}

// IsSnapshot reports whether the inode is read-only because it is in a snapshot, or is a
// SnapshotsDirName directory.
func (i Ino) IsSnapshot() bool { return i&snapshotBit != 0 }

// SnapshotSlot returns the slot of an inode for which IsSnapshot is true.
func (i Ino) SnapshotSlot() uint16 { return uint16(i>>48) & (1<<14 - 1) }

// Live returns the number that the inode has or had outside snapshots.
func (i Ino) Live() Ino {
	if !i.IsSnapshot() {
		return i
	}
	return MakeIno(uint8(i>>62)&1, 0, (i &^ InheritedBit).Counter())
}

// Snapshot describes a read-only copy of a directory's tree.
type Snapshot struct {
	ID        uint64 // the log index at which it was taken
	Root      Ino    // the directory as it is in the snapshot
	Path      string // of the live directory
	Name      string
	Schedule  string // the schedule that took it, or empty
	CreatedNS int64
	// HeldBytes is the file data that was replaced or deleted while this was the newest snapshot
	// that contained it.
	HeldBytes uint64
	// OverdueNS is when its schedule first spared it because it was mounted, or 0.
	OverdueNS int64
}

// IsReplicationSchedule reports whether the Schedule of a snapshot says that replication took it.
// Such a snapshot is one of the root, and includes scratch volumes.
func IsReplicationSchedule(name string) bool { return strings.Contains(name, "/") }

// Schedule takes snapshots of a directory at an interval, and keeps the newest of them.
type Schedule struct {
	Dir   Ino
	Path  string // of Dir; empty if the directory has been removed
	Name  string
	Every time.Duration
	Keep  uint32
	// MountedLimit is how long it spares an older snapshot that is mounted. Zero selects the default.
	MountedLimit time.Duration
}

// ValidName reports whether a directory entry or a snapshot may have this name.
func ValidName(s string) bool {
	return s != "" && s != "." && s != ".." && len(s) <= MaxName && !strings.ContainsAny(s, "/\x00")
}
