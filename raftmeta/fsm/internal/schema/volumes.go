package schema

import (
	"encoding/binary"

	"github.com/claudefs/claudefs/cfs"
)

// VolumeRemoved is the state of a volume that no directory belongs to any more. Its row stays until
// the last file that it counts is deleted: an open one without a name, or a link from outside.
const VolumeRemoved = cfs.VolumeRemoving + 1

// Volume is the record of a volume. Its usage includes the volumes nested in it.
type Volume struct {
	ID, Parent    cfs.VolumeID
	Root          cfs.Ino
	State         cfs.VolumeState
	Quota         cfs.Quota
	Bytes, Inodes uint64
	Snapshots     uint32
	Newest        uint64 // of those snapshots, or 0
	ScratchSince  uint64 // see cfs.Volume
	// ChargedTo lists other volumes whose user and group quotas count its files, the nearest first.
	// HasHeirs is set once a volume is in such a list.
	ChargedTo []cfs.VolumeID
	HasHeirs  bool
}

// VolumeKey returns the key of a volume.
func VolumeKey(id cfs.VolumeID) []byte {
	k := make([]byte, 1, 5)
	k[0] = PrefixVolume
	return binary.BigEndian.AppendUint32(k, uint32(id))
}

// Volume encodes a volume.
func (e *Encoder) Volume(v *Volume) []byte {
	e.u32(uint32(v.ID))
	e.u32(uint32(v.Parent))
	e.u64(uint64(v.Root))
	e.u8(uint8(v.State))
	e.u64(v.Quota.Bytes)
	e.u64(v.Quota.Inodes)
	e.u64(v.Bytes)
	e.u64(v.Inodes)
	e.u32(v.Snapshots)
	e.u64(v.Newest)
	if v.ScratchSince != 0 || v.HasHeirs || len(v.ChargedTo) > 0 {
		e.u64(v.ScratchSince)
		e.u8(FlagIf(v.HasHeirs, 1))
		for _, id := range v.ChargedTo {
			e.u32(uint32(id))
		}
	}
	return e.b
}

// DecodeVolume decodes a volume.
func DecodeVolume(b []byte) (Volume, bool) {
	d := newDecoder(b)
	v := Volume{
		ID: cfs.VolumeID(d.u32()), Parent: cfs.VolumeID(d.u32()), Root: cfs.Ino(d.u64()), State: cfs.VolumeState(d.u8()),
		Quota: cfs.Quota{Bytes: d.u64(), Inodes: d.u64()}, Bytes: d.u64(), Inodes: d.u64(), Snapshots: d.u32(), Newest: d.u64(),
	}
	if len(d.b) > 0 {
		v.ScratchSince = d.u64()
		flags := d.u8()
		for v.HasHeirs = flags == 1; len(d.b) > 0 && !d.bad; {
			v.ChargedTo = append(v.ChargedTo, cfs.VolumeID(d.u32()))
		}
		d.bad = d.bad || flags > 1 || v.ScratchSince == 0 && flags == 0 && v.ChargedTo == nil
	}
	return v, d.ok() && v.State >= cfs.VolumeReady && v.State <= VolumeRemoved
}

// FormerVolumeKey returns the key of the last parent of a deleted volume. Stripes may still name
// it.
func FormerVolumeKey(id cfs.VolumeID) []byte {
	return SubKey(PrefixIdentity, identityFormerVolume, uint64(id))
}

// WalkKey returns the key of a directory that awaits relabelling.
func WalkKey(dir cfs.Ino) []byte { return Key(PrefixWalk, uint64(dir)) }
