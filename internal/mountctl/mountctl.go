package mountctl

import (
	"bytes"
	"crypto/sha256"
	"encoding/binary"

	"github.com/claudefs/claudefs/cfs"
)

// Version is the version of the interface. A later version only adds to it.
const Version = 1

// BtimeXattr is an unlisted, read-only extended attribute that holds an inode's birth time.
const BtimeXattr = "system.claudefs.btime"

// VolumeXattr is like BtimeXattr, and holds the ID of an inode's volume.
const VolumeXattr = "system.claudefs.volume"

// SnapshotsPerCall is the number of snapshots that fit one reply.
const SnapshotsPerCall = 56

const (
	magic = "ClaudeFS"
	more  = 1 // flag of a reply that does not hold all results

	infoBytes       = 64
	lookupBytes     = 1024
	lookupHeader    = 8
	snapshotBytes   = 16 + cfs.MaxName + 1
	snapshotsHeader = 16
	snapshotsBytes  = snapshotsHeader + SnapshotsPerCall*snapshotBytes
)

// Command is an ioctl request number.
type Command uint32

// The commands, as _IOR and _IOWR of linux/ioctl.h encode them.
const (
	InfoCommand      Command = 2<<30 | infoBytes<<16 | 0xCF51
	LookupCommand    Command = 3<<30 | lookupBytes<<16 | 0xCF52
	SnapshotsCommand Command = 3<<30 | snapshotsBytes<<16 | 0xCF53
	QuotaCommand     Command = 3<<30 | quotaBytes<<16 | 0xCF54
	SyncCommand      Command = 0xCF55
	StatsCommand     Command = 3<<30 | statsBytes<<16 | 0xCF56
	LossesCommand    Command = 3<<30 | lossesBytes<<16 | 0xCF57
)

// Valid reports whether c is one of the commands.
func (c Command) Valid() bool {
	switch c {
	case InfoCommand, LookupCommand, SnapshotsCommand, QuotaCommand, SyncCommand, StatsCommand, LossesCommand:
		return true
	}
	return false
}

// Size returns the size of the command's argument. The encoders need a buffer of that size.
func (c Command) Size() int { return int(c >> 16 & 0x3fff) }

// PinsFiles is the flag of a mount that has a cache directory with passthrough. A file that is open
// there may not show other clients' writes.
const PinsFiles = 1

// Flags for "cfs doctor". A daemon of 0.2.0 sets none of them.
const (
	ReportsFastPaths = 2 << iota // the following flags are valid
	UsesURing                    // the transport is FUSE over io_uring
	PassesWrites                 // the mount was started with write passthrough
	CommitsAtSync                // sync(2) leaves nothing uncommitted; never set before 0.7.0
)

// Info describes a mount.
type Info struct {
	Version uint32
	Flags   uint32
	FSID    uint64  // the same on every mount of a cluster; never 0
	Root    cfs.Ino // the cluster's number for the mount's root, which stat(2) shows as 1
}

// FSID returns a cluster's file system ID. The name counts because an old cluster may have no
// identity.
func FSID(name string, identity cfs.UUID) uint64 {
	sum := sha256.Sum256(append(identity[:], name...))
	return max(binary.LittleEndian.Uint64(sum[:]), 1)
}

// Encode writes the reply to InfoCommand.
func (i Info) Encode(b []byte) {
	clear(b)
	copy(b, magic)
	binary.NativeEndian.PutUint32(b[8:], i.Version)
	binary.NativeEndian.PutUint32(b[12:], i.Flags)
	binary.NativeEndian.PutUint64(b[16:], i.FSID)
	binary.NativeEndian.PutUint64(b[24:], uint64(i.Root))
}

// DecodeLookup returns the name in a request of LookupCommand.
func DecodeLookup(b []byte) (string, error) {
	const op = "case-insensitive lookup"
	if len(b) != lookupBytes {
		return "", cfs.Errorf(op, cfs.Invalid, "the request has %d bytes, want %d", len(b), lookupBytes)
	}
	name, _, _ := bytes.Cut(b[lookupHeader:], []byte{0})
	switch {
	case len(name) > cfs.MaxName:
		return "", cfs.Errorf(op, cfs.NameTooLong, "the name has more than %d bytes", cfs.MaxName)
	case !cfs.ValidName(string(name)):
		return "", cfs.Errorf(op, cfs.Invalid, "invalid name %q", name)
	}
	return string(name), nil
}

// EncodeLookup writes the reply to LookupCommand, with as many names as fit. If incomplete is set,
// there are other names than these.
func EncodeLookup(b []byte, names []string, incomplete bool) {
	clear(b)
	count, rest := 0, b[lookupHeader:]
	for ; count < len(names) && len(names[count]) < len(rest); count++ {
		rest = rest[copy(rest, names[count])+1:]
	}
	putCount(b, count, incomplete || count < len(names))
}

// DecodeSnapshots returns the snapshot ID after which a request of SnapshotsCommand continues.
func DecodeSnapshots(b []byte) (afterID uint64, err error) {
	if len(b) != snapshotsBytes {
		return 0, cfs.Errorf("list snapshots", cfs.Invalid, "the request has %d bytes, want %d", len(b), snapshotsBytes)
	}
	return binary.NativeEndian.Uint64(b), nil
}

// EncodeSnapshots writes the reply to SnapshotsCommand, with as many snapshots as fit.
func EncodeSnapshots(b []byte, afterID uint64, snapshots []cfs.Snapshot) {
	clear(b)
	count := min(len(snapshots), SnapshotsPerCall)
	binary.NativeEndian.PutUint64(b, afterID)
	putCount(b[8:], count, count < len(snapshots))
	for i, s := range snapshots[:count] {
		row := b[snapshotsHeader+i*snapshotBytes:]
		binary.NativeEndian.PutUint64(row, s.ID)
		binary.NativeEndian.PutUint64(row[8:], uint64(s.CreatedNS))
		copy(row[16:16+cfs.MaxName], s.Name)
	}
}

// EncodeBtime returns the value of BtimeXattr.
func EncodeBtime(ns int64) []byte { return binary.NativeEndian.AppendUint64(nil, uint64(ns)) }

func putCount(b []byte, count int, incomplete bool) {
	binary.NativeEndian.PutUint32(b, uint32(count))
	if incomplete {
		binary.NativeEndian.PutUint32(b[4:], more)
	}
}
