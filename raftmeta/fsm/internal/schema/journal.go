package schema

import (
	"encoding/binary"

	"github.com/claudefs/claudefs/cfs"
)

// ChangeRow is a journal record, with the number and total size of the records before it.
type ChangeRow struct {
	cfs.Change
	Seq, Pos uint64
}

// ChangeKey returns the key of a journal record.
func ChangeKey(index uint64, n uint32) []byte {
	return binary.BigEndian.AppendUint32(Key(PrefixChange, index), n)
}

// EncodeChange encodes a journal record.
func EncodeChange(r *ChangeRow) []byte {
	e := newEncoder(256 + len(r.Name) + len(r.NewName) + len(r.Value))
	e.u64(r.Seq)
	e.u64(r.Pos)
	e.u8(uint8(r.Kind))
	e.u64(uint64(r.TimeNS))
	e.u64(uint64(r.Session))
	e.u32(r.UID)
	e.u32(r.GID)
	e.u64(uint64(r.Ino))
	e.u64(uint64(r.Dir))
	e.u64(uint64(r.NewDir))
	e.u64(uint64(r.Other))
	e.bytes([]byte(r.Name))
	e.bytes([]byte(r.NewName))
	e.bytes(r.Value)
	e.u32(r.Flags)
	e.u32(uint32(r.Mask))
	e.attr(&r.Attr)
	e.u64(r.Was)
	e.u32(uint32(len(r.Extents)))
	for i := range r.Extents {
		x := &r.Extents[i]
		e.u64(x.End())
		e.bytes(EncodeExtent(x))
	}
	if r.Attr.Volume != 0 || r.Origin != 0 || r.hasPaths() {
		e.u32(uint32(r.Attr.Volume))
		e.u8(r.Origin)
	}
	if r.hasPaths() {
		e.bytes([]byte(r.Client))
		e.bytes([]byte(r.DirPath))
		e.bytes([]byte(r.NewDirPath))
	}
	return e.b
}

func (r *ChangeRow) hasPaths() bool { return r.Client != "" || r.DirPath != "" || r.NewDirPath != "" }

// DecodeChange decodes a journal record.
func DecodeChange(k, v []byte) (*ChangeRow, bool) {
	if len(k) != 13 {
		return nil, false
	}
	d := newDecoder(v)
	r := &ChangeRow{Seq: d.u64(), Pos: d.u64()}
	r.Index, r.N = Uint64(k[1:]), binary.BigEndian.Uint32(k[9:])
	r.Kind = cfs.OpKind(d.u8())
	r.TimeNS, r.Session, r.UID, r.GID = int64(d.u64()), cfs.SessionID(d.u64()), d.u32(), d.u32()
	r.Ino, r.Dir, r.NewDir, r.Other = cfs.Ino(d.u64()), cfs.Ino(d.u64()), cfs.Ino(d.u64()), cfs.Ino(d.u64())
	r.Name, r.NewName = string(d.bytes()), string(d.bytes())
	if r.Value = d.bytes(); len(r.Value) == 0 {
		r.Value = nil
	}
	r.Flags, r.Mask = d.u32(), cfs.SetMask(d.u32())
	r.Attr, r.Was = d.attr(), d.u64()
	for n := d.u32(); n > 0 && !d.bad; n-- {
		x, ok := decodeRange(d.u64(), d.bytes())
		d.bad = d.bad || !ok
		r.Extents = append(r.Extents, x)
	}
	if len(d.b) > 0 {
		r.Attr.Volume, r.Origin = cfs.VolumeID(d.u32()), d.u8()
		d.bad = d.bad || r.Attr.Volume == 0 && r.Origin == 0 && len(d.b) == 0
	}
	if len(d.b) > 0 {
		r.Client, r.DirPath, r.NewDirPath = string(d.bytes()), string(d.bytes()), string(d.bytes())
		d.bad = d.bad || !r.hasPaths()
	}
	return r, d.ok() && r.Ino != 0 && r.Kind.Valid()
}

// decodeRange is like DecodeExtentInPlace, but also accepts a hole.
func decodeRange(end uint64, b []byte) (cfs.Extent, bool) {
	if len(b) > 1 && cfs.ExtentKind(b[1]) == cfs.ExtentHole {
		d := newDecoder(b)
		d.u8()
		x := cfs.Extent{Len: d.u64()}
		x.Off = end - x.Len
		return x, d.ok() && x.Len != 0 && x.Len <= end
	}
	x, ok := DecodeExtentInPlace(end, b)
	return x, ok
}

// ConsumerKey returns the key of a journal consumer.
func ConsumerKey(name string) []byte { return append([]byte{PrefixConsumer}, name...) }

// EncodeConsumer encodes a journal consumer.
func EncodeConsumer(c *cfs.Consumer) []byte {
	e := newEncoder(9)
	e.u64(c.Index)
	e.bool(c.Lost)
	return e.b
}

// DecodeConsumer decodes a journal consumer.
func DecodeConsumer(k, v []byte) (cfs.Consumer, bool) {
	d := newDecoder(v)
	c := cfs.Consumer{Name: string(k[1:]), Index: d.u64(), Lost: d.bool()}
	return c, d.ok() && c.Name != "" && c.Index != 0
}

// OldestNeeded returns the lowest log index that a consumer needs, or 0.
func OldestNeeded(all []cfs.Consumer) uint64 {
	need := uint64(0)
	for _, c := range all {
		if !c.Lost && (need == 0 || c.Index < need) {
			need = c.Index
		}
	}
	return need
}
