package cfs

// VolumeID identifies a volume: a directory whose ID the inodes below it inherit. The root
// directory is volume 0. IDs are never reused.
type VolumeID uint32

// The limits of volumes.
const (
	MaxVolumes     = 10000
	MaxVolumeDepth = 8 // volumes above a new one
)

// Quota limits a volume together with the volumes nested in it. Zero means no limit.
type Quota struct{ Bytes, Inodes uint64 }

// VolumeState says whether a volume's tree is being relabelled in the background.
type VolumeState uint8

// The states of a volume. The numbers are stable.
const (
	VolumeReady      VolumeState = iota + 1
	VolumeConverting             // an existing tree is becoming the volume
	VolumeRemoving               // its tree is returning to the parent volume
)

// String returns the name that the command line uses.
func (s VolumeState) String() string {
	switch s {
	case VolumeReady:
		return "ready"
	case VolumeConverting:
		return "converting"
	case VolumeRemoving:
		return "removing"
	}
	return "unknown"
}

// Volume describes a volume. Bytes and Inodes include nested volumes. Bytes counts allocated file
// data before coding: no holes, and nothing that only a snapshot holds.
type Volume struct {
	ID            VolumeID
	Parent        VolumeID // 0 for the root volume too
	Root          Ino
	Path          string // of Root
	State         VolumeState
	Quota         Quota
	Bytes, Inodes uint64
	Snapshots     uint32 // of its own directories
	// ScratchSince is the log index at which it became a scratch volume, or 0. Later snapshots of the
	// directories above it leave it out, except those of replication.
	ScratchSince uint64
	// Inherits is set if the user and group quotas of the volume that it was made in count its files.
	Inherits bool
}

// The flags of OpSetVolume.
const (
	// VolumeScratch makes it a scratch volume.
	VolumeScratch uint32 = 1 << iota
	// VolumeInherits keeps a new volume's files under the user and group quotas that they had.
	VolumeInherits
)

// VolumeSummary is what clients need to know about all volumes.
type VolumeSummary struct {
	// Version is the log index of the last change to the set of volumes or to their trees, or 0 if
	// there has never been a volume but the root. Attr.Volume may be stale if it was read earlier.
	Version uint64
	// Quotas is set if any volume has a quota.
	Quotas bool
	// OwnerQuotas is set if any volume has user or group quotas. It implies Quotas.
	OwnerQuotas bool
}

// NoLimit is the room in a volume without a quota.
const NoLimit = ^uint64(0)

// Room is how much may be added to a volume before it, or a volume above it, exceeds its quota.
type Room struct{ Bytes, Inodes uint64 }
