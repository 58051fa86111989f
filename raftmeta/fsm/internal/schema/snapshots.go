package schema

import (
	"encoding/binary"
	"slices"
	"time"

	"github.com/claudefs/claudefs/cfs"
)

// The rows under PrefixSnapshot, by their second byte.
const (
	SnapshotSchedule = 'c' // directory, name
	SnapshotByID     = 'i' // the complement of the ID, so that the newest comes first
	SnapshotByName   = 'n' // directory, name
	SnapshotBySlot   = 's' // slot
	SnapshotDeleted  = 'x' // ID; its images are left
)

// Snapshot is the record of a snapshot. Its contents are the live state plus images.
type Snapshot struct {
	ID        uint64
	Dir       cfs.Ino
	Slot      uint16
	Volume    cfs.VolumeID // of dir when it was taken
	CreatedNS int64
	Held      uint64 // bytes of the extents in its images
	Name      string
	Schedule  string
	OverdueNS int64 // stored only if it is not 0
}

// Renumber turns the attributes of a live inode into those of its copy. The generation is above
// that of any earlier snapshot in the slot.
func (s *Snapshot) Renumber(a *cfs.Attr, view cfs.Ino) {
	if a.LeftOut = s.LeavesOut(a); a.LeftOut {
		a.Nlink = 2
	}
	if a.Ino != 0 {
		a.Ino, a.Gen, a.Owner, a.HasSnapshots = a.Ino.InSnapshot(s.Slot)|view, s.ID, 0, false
	}
}

// IsFull reports whether the snapshot includes scratch volumes.
func (s *Snapshot) IsFull() bool { return cfs.IsReplicationSchedule(s.Schedule) }

// LeavesOut reports whether the snapshot lacks the entries of a directory. a has the live number,
// and the attributes at the time of the snapshot.
func (s *Snapshot) LeavesOut(a *cfs.Attr) bool { return a.Scratch && a.Ino != s.Dir && !s.IsFull() }

// Root returns the inode of the snapshot's root directory.
func (s *Snapshot) Root() cfs.Ino { return s.Dir.InSnapshot(s.Slot) }

// SnapshotKey returns the key of a snapshot.
func SnapshotKey(id uint64) []byte { return SubKey(PrefixSnapshot, SnapshotByID, ^id) }

// SlotKey returns the key of a snapshot in the index by slot.
func SlotKey(slot uint16) []byte { return SubKey(PrefixSnapshot, SnapshotBySlot, uint64(slot)) }

// SnapshotNameKey returns the key of a snapshot in the index by name.
func SnapshotNameKey(dir cfs.Ino, name string) []byte {
	return append(SubKey(PrefixSnapshot, SnapshotByName, uint64(dir)), name...)
}

// EncodeSnapshot encodes a snapshot.
func EncodeSnapshot(s *Snapshot) []byte {
	e := newEncoder(46 + len(s.Name) + len(s.Schedule))
	e.u64(s.ID)
	e.u64(uint64(s.Dir))
	e.u16(s.Slot)
	e.u32(uint32(s.Volume))
	e.u64(uint64(s.CreatedNS))
	e.u64(s.Held)
	e.bytes([]byte(s.Name))
	e.bytes([]byte(s.Schedule))
	if s.OverdueNS != 0 {
		e.u64(uint64(s.OverdueNS))
	}
	return e.b
}

// DecodeSnapshot decodes a snapshot.
func DecodeSnapshot(b []byte) (*Snapshot, bool) {
	d := newDecoder(b)
	s := &Snapshot{
		ID: d.u64(), Dir: cfs.Ino(d.u64()), Slot: d.u16(), Volume: cfs.VolumeID(d.u32()), CreatedNS: int64(d.u64()), Held: d.u64(),
		Name: string(d.bytes()), Schedule: string(d.bytes()),
	}
	if len(d.b) > 0 {
		s.OverdueNS = int64(d.u64())
		d.bad = d.bad || s.OverdueNS == 0
	}
	return s, d.ok() && s.Slot != 0 && s.Slot <= cfs.MaxSnapshotSlot
}

// EncodeID encodes the snapshot ID in an index row.
func EncodeID(id uint64) []byte {
	e := newEncoder(8)
	e.u64(id)
	return e.b
}

// DecodeID decodes the snapshot ID in an index row.
func DecodeID(b []byte) (uint64, bool) {
	d := newDecoder(b)
	id := d.u64()
	return id, d.ok()
}

// ScheduleKey returns the key of a schedule.
func ScheduleKey(dir cfs.Ino, name string) []byte {
	return append(SubKey(PrefixSnapshot, SnapshotSchedule, uint64(dir)), name...)
}

// Schedule encodes a snapshot schedule. The path is stored from cfs.LevelSharing on.
func (e *Encoder) Schedule(s *cfs.Schedule, withPath bool) []byte {
	e.u64(uint64(s.Every))
	if e.u32(s.Keep); withPath {
		e.bytes([]byte(s.Path))
	}
	if s.MountedLimit != 0 {
		e.u64(uint64(s.MountedLimit))
	}
	return e.b
}

// DecodeSchedule sets Path to the one that the directory had then, if that was recorded.
func DecodeSchedule(b []byte) (cfs.Schedule, bool) {
	d := newDecoder(b)
	s := cfs.Schedule{Every: time.Duration(d.u64()), Keep: d.u32()}
	if len(d.b) > 0 {
		s.Path = string(d.bytes())
	}
	if len(d.b) > 0 {
		s.MountedLimit = time.Duration(d.u64())
		d.bad = d.bad || s.MountedLimit <= 0
	}
	return s, d.ok() && s.Every > 0 && s.Keep > 0
}

const (
	// AnyVolume is the volume of a row that every snapshot covers.
	AnyVolume = ^cfs.VolumeID(0)
	// Forever is above every log index.
	Forever = ^uint64(0)
)

// Cover says which snapshots may contain a row: those of a volume, or of one above it, that were
// taken at or after born and before died. Of those above a volume that was a scratch volume at
// born, it has only the full ones. It may include snapshots that lack the row. The zero cover is
// empty.
type Cover struct {
	Volume     cfs.VolumeID
	Born, Died uint64
}

// Cover returns the cover of the inode's rows.
func (n *Inode) Cover() Cover {
	if n.IsShared {
		return Cover{AnyVolume, n.Born, Forever}
	}
	return Cover{n.Volume, n.Born, Forever}
}

// Cover encodes the value of a row in the deletion queue.
func (e *Encoder) Cover(c Cover) []byte {
	if c != (Cover{}) {
		e.u32(uint32(c.Volume))
		e.u64(c.Born)
		e.u64(c.Died)
	}
	return e.b
}

// DecodeCover decodes a cover.
func DecodeCover(b []byte) (c Cover, ok bool) {
	d := newDecoder(b)
	if len(d.b) > 0 {
		c = Cover{cfs.VolumeID(d.u32()), d.u64(), d.u64()}
	}
	return c, d.ok()
}

// Image is a saved row.
type Image struct {
	Volume cfs.VolumeID // with born, the row's cover
	Born   uint64
	// Values is empty if the row did not exist. Only an extent can have several: those of the
	// consecutive pieces that OpRelocate has split it into.
	Values [][]byte
}

// Extents returns the extents in the image of a row, if it is an extent row.
func (m *Image) Extents(key []byte) (xs []cfs.Extent, ok bool) {
	if key[0] != PrefixExtent || len(key) != ExtentKeyBytes {
		return nil, key[0] != PrefixExtent && len(m.Values) <= 1
	}
	xs = make([]cfs.Extent, len(m.Values))
	end := Uint64(key[13:])
	for i, v := range slices.Backward(m.Values) {
		if xs[i], ok = DecodeExtentInPlace(end, v); !ok {
			return nil, false
		}
		end = xs[i].Off
	}
	return xs, true
}

// ImageKey returns the key of an image.
func ImageKey(key []byte, id uint64) []byte {
	k := append(make([]byte, 0, len(key)+10), PrefixImage)
	return binary.BigEndian.AppendUint64(append(append(k, key...), 0), id)
}

// SplitImageKey is the inverse of ImageKey. Names have no NUL, so images sort as their rows do.
func SplitImageKey(k []byte) (key []byte, id uint64, ok bool) {
	if len(k) < 1+9+9 || k[len(k)-9] != 0 {
		return nil, 0, false
	}
	return k[1 : len(k)-9], Uint64(k[len(k)-8:]), true
}

// ImageIndexKey is the place of an image in the list of its snapshot.
func ImageIndexKey(id uint64, key []byte) []byte { return append(Key(PrefixImageIndex, id), key...) }

// EncodeImage encodes an image.
func EncodeImage(m *Image) []byte {
	e := newEncoder(12)
	e.u32(uint32(m.Volume))
	e.u64(m.Born)
	for _, v := range m.Values {
		e.bytes(v)
	}
	return e.b
}

// DecodeImage decodes an image.
func DecodeImage(b []byte) (*Image, bool) {
	d := newDecoder(b)
	m := &Image{Volume: cfs.VolumeID(d.u32()), Born: d.u64()}
	for len(d.b) > 0 && !d.bad {
		m.Values = append(m.Values, d.bytes())
	}
	return m, d.ok()
}

// DecodeSavedExtents decodes an image. It returns the key of its row and, for an extent row, its
// extents.
func DecodeSavedExtents(k, v []byte) (key []byte, m *Image, xs []cfs.Extent, ok bool) {
	if key, _, ok = SplitImageKey(k); !ok {
		return nil, nil, nil, false
	}
	if m, ok = DecodeImage(v); ok {
		xs, ok = m.Extents(key)
	}
	return key, m, xs, ok
}
