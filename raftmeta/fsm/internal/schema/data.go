package schema

import (
	"cmp"
	"encoding/binary"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/repl"
)

// XattrMap stands for an inode's extended attributes in the deletion queue. Extent maps start at 1.
const XattrMap = 0

// MapKey returns the prefix of a map's rows (PrefixExtent), or its key in the queue (PrefixQueue).
func MapKey(p byte, i cfs.Ino, m uint32) []byte {
	return binary.BigEndian.AppendUint32(Key(p, uint64(i)), m)
}

// CutQueueKey returns the key of a file whose large truncation is not finished.
func CutQueueKey(i cfs.Ino) []byte { return Key(PrefixCutQueue, uint64(i)) }

// ExtentKeyBytes is the length of an ExtentKey.
const ExtentKeyBytes = 1 + 8 + 4 + 8

// ExtentKey is keyed by the extent's end, so the first row after an offset is found by one seek.
func ExtentKey(i cfs.Ino, m uint32, end uint64) []byte {
	return binary.BigEndian.AppendUint64(MapKey(PrefixExtent, i, m), end)
}

// EncodeExtent omits the offset, which follows from the key and the length.
func EncodeExtent(x *cfs.Extent) []byte { return newEncoder(48 + len(x.Inline)).Extent(x) }

// Extent encodes an extent.
func (e *Encoder) Extent(x *cfs.Extent) []byte {
	e.u8(uint8(x.Kind))
	e.u64(x.Len)
	switch x.Kind {
	case cfs.ExtentInline:
		e.b = append(e.b, x.Inline...)
	case cfs.ExtentStripe:
		e.u32(uint32(x.PG))
		e.u64(uint64(x.Stripe.Session))
		e.u64(x.Stripe.Counter)
		e.u32(x.StripeOff)
		e.u32(x.StripeLen)
	}
	return e.b
}

// DecodeExtent decodes an extent.
func DecodeExtent(end uint64, b []byte) (cfs.Extent, bool) {
	x, ok := DecodeExtentInPlace(end, b)
	x.Inline = append([]byte(nil), x.Inline...)
	return x, ok
}

// DecodeExtentInPlace is like DecodeExtent, but inline data shares memory with b.
func DecodeExtentInPlace(end uint64, b []byte) (cfs.Extent, bool) {
	d := newDecoder(b)
	x := cfs.Extent{Kind: cfs.ExtentKind(d.u8()), Len: d.u64()}
	if d.bad || x.Len == 0 || x.Len > end {
		return x, false
	}
	x.Off = end - x.Len
	switch x.Kind {
	case cfs.ExtentInline:
		if uint64(len(d.b)) != x.Len {
			return x, false
		}
		x.Inline = d.take(len(d.b))
	case cfs.ExtentStripe:
		x.PG = cfs.PGID(d.u32())
		x.Stripe = cfs.StripeID{Session: cfs.SessionID(d.u64()), Counter: d.u64()}
		x.StripeOff = d.u32()
		x.StripeLen = d.u32()
	case cfs.ExtentUnwritten:
	default:
		return x, false
	}
	return x, d.ok()
}

// DataBytes returns the length of the extents that have data.
func DataBytes(xs []cfs.Extent) (n uint64) {
	for i := range xs {
		if xs[i].Kind != cfs.ExtentUnwritten {
			n += xs[i].Len
		}
	}
	return n
}

// Stripe is a row of the stripe table.
type Stripe struct {
	Live  uint64 // sum of the lengths of the extents that reference it
	Refs  uint32 // extent rows
	Len   uint32 // data bytes of the stripe
	Saved uint32 // of refs, those from the images of snapshots

	Born   uint64 // log index of its first commit, or 0 if no backup existed then
	Parked bool   // it is freed, but a backup retains it

	// From cfs.LevelSharing on:
	Shared bool // several operations have committed it, so clones or small files may share it
	Copied bool // it has a provenance
	Moved  bool // it has a relocation

	// From cfs.LevelTenants on: if Unclaimed is 0, all bytes were written for Volume or for volumes
	// within it. That is trivially so for volume 0.
	Volume    cfs.VolumeID
	Unclaimed uint64 // a checksum of the ranges that have not been committed for Volume
}

// HasSeveralUsers reports whether the stripe is worth keeping in one piece for those that refer to
// it. If all references add up to less than half of it, separate copies take less space.
func (s *Stripe) HasSeveralUsers() bool {
	return s.Live > uint64(s.Len) || s.Shared && 2*s.Live >= uint64(s.Len)
}

// StripeKey returns the key of a stripe.
func StripeKey(pg cfs.PGID, s cfs.StripeID) []byte {
	k := make([]byte, 1, 21)
	k[0] = PrefixStripe
	k = binary.BigEndian.AppendUint32(k, uint32(pg))
	k = binary.BigEndian.AppendUint64(k, uint64(s.Session))
	return binary.BigEndian.AppendUint64(k, s.Counter)
}

// StripeOfKey is the inverse of StripeKey.
func StripeOfKey(k []byte) (ref cfs.StripeRef, ok bool) {
	if len(k) != 21 {
		return ref, false
	}
	ref.PG = cfs.PGID(binary.BigEndian.Uint32(k[1:]))
	ref.Stripe = cfs.StripeID{Session: cfs.SessionID(binary.BigEndian.Uint64(k[5:])), Counter: binary.BigEndian.Uint64(k[13:])}
	return ref, true
}

// RefOf returns the stripe that an extent references.
func RefOf(x *cfs.Extent) cfs.StripeRef { return cfs.StripeRef{PG: x.PG, Stripe: x.Stripe} }

// CompareStripes orders stripes as their keys are ordered.
func CompareStripes(a, b cfs.StripeRef) int {
	return cmp.Or(cmp.Compare(a.PG, b.PG), cmp.Compare(a.Stripe.Session, b.Stripe.Session), cmp.Compare(a.Stripe.Counter, b.Stripe.Counter))
}

// EncodeStripe encodes a stripe.
func EncodeStripe(s *Stripe) []byte {
	e := newEncoder(20)
	e.u64(s.Live)
	e.u32(s.Refs)
	e.u32(s.Len)
	e.u32(s.Saved)
	if flags := FlagIf(s.Parked, 1) | FlagIf(s.Shared, 2) | FlagIf(s.Copied, 4) | FlagIf(s.Moved, 8) | FlagIf(s.Volume != 0, 16); s.Born != 0 || flags != 0 {
		e.u64(s.Born)
		e.u8(flags)
	}
	if s.Volume != 0 {
		e.u32(uint32(s.Volume))
		e.u64(s.Unclaimed)
	}
	return e.b
}

// DecodeStripe decodes a stripe.
func DecodeStripe(b []byte) (*Stripe, bool) {
	d := newDecoder(b)
	s := &Stripe{Live: d.u64(), Refs: d.u32(), Len: d.u32(), Saved: d.u32()}
	if len(d.b) > 0 {
		s.Born = d.u64()
		flags := d.u8()
		s.Parked, s.Shared, s.Copied, s.Moved = flags&1 != 0, flags&2 != 0, flags&4 != 0, flags&8 != 0
		d.bad = d.bad || s.Born == 0 && flags == 0 || flags >= 32
		if flags&16 != 0 {
			s.Volume, s.Unclaimed = cfs.VolumeID(d.u32()), d.u64()
			d.bad = d.bad || s.Volume == 0
		}
	}
	return s, d.ok()
}

// UnreferencedKey returns the key of a stripe in the list of unreferenced ones.
func UnreferencedKey(s cfs.StripeID, pg cfs.PGID) []byte {
	return binary.BigEndian.AppendUint32(key2(PrefixUnreferenced, uint64(s.Session), s.Counter), uint32(pg))
}

// RelocationKey returns the key under which a relocated stripe records its copy.
func RelocationKey(ref cfs.StripeRef) []byte {
	return append([]byte{PrefixRelocation}, StripeKey(ref.PG, ref.Stripe)...)
}

// RelocationRow has the pieces of the copy. Off is the offset in the old stripe.
type RelocationRow struct{ Pieces []cfs.Extent }

// Code implements repl.Message.
func (r *RelocationRow) Code(c *repl.Codec) { c.Extents(&r.Pieces) }

// Usage counts the stripes of a placement group.
type Usage struct {
	Stripes uint64
	Raw     uint64 // bytes of all shards
}

// UsageKey returns the key of a group's usage.
func UsageKey(pg cfs.PGID) []byte {
	return binary.BigEndian.AppendUint32([]byte{PrefixUsage}, uint32(pg))
}

// EncodeUsage encodes a group's usage.
func EncodeUsage(u Usage) []byte {
	e := newEncoder(16)
	e.u64(u.Stripes)
	e.u64(u.Raw)
	return e.b
}

// DecodeUsage decodes a group's usage.
func DecodeUsage(b []byte) (Usage, bool) {
	d := newDecoder(b)
	u := Usage{d.u64(), d.u64()}
	return u, d.ok()
}

// FeedKey returns the key of a row of the delete feed.
func FeedKey(pos uint64) []byte { return Key(PrefixFeed, pos) }

// EncodeFreed encodes a row of the delete feed.
func EncodeFreed(f *cfs.Freed) []byte {
	e := newEncoder(20)
	e.u32(uint32(f.PG))
	e.u64(uint64(f.Stripe.Session))
	e.u64(f.Stripe.Counter)
	return e.b
}

// DecodeFreed decodes a row of the delete feed.
func DecodeFreed(pos uint64, b []byte) (cfs.Freed, bool) {
	d := newDecoder(b)
	f := cfs.Freed{Pos: pos, PG: cfs.PGID(d.u32()), Stripe: cfs.StripeID{Session: cfs.SessionID(d.u64()), Counter: d.u64()}}
	return f, d.ok()
}
