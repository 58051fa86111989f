package schema

import (
	"encoding/binary"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/repl"
)

// The rows under PrefixPairing, by their second byte.
const (
	PairingAside      = 'a' // inode
	PairingConfig     = 'c'
	PairingStage      = 'g' // inode
	PairingInbox      = 'i'
	PairingConflict   = 'k' // time, inode, kind
	PairingOutbox     = 'o'
	PairingProvenance = 'p' // stripe
	PairingCopies     = 'q' // site, stripe
	pairingSweep      = 'w'

	PairingGrantVersion = 'n' // name
	PairingQuotaVersion = 'v' // volume, owner
	pairingPolicyChange = 'y' // number
)

// PairingKey returns the key of a single row of replication, or the prefix of a kind of rows.
func PairingKey(sub byte) []byte { return []byte{PrefixPairing, sub} }

// AsideKey returns the key of an inode that could not be merged.
func AsideKey(i cfs.Ino) []byte { return SubKey(PrefixPairing, PairingAside, uint64(i)) }

// ConflictKey returns the key of a conflict.
func ConflictKey(c *repl.Conflict) []byte {
	return append(binary.BigEndian.AppendUint64(SubKey(PrefixPairing, PairingConflict, c.Time), uint64(c.Ino)), byte(c.Kind))
}

// Version appends a presence byte and, unless it is zero, the version.
func (e *Encoder) Version(v *cfs.Version) []byte {
	if e.bool(*v != cfs.Version{}); *v == (cfs.Version{}) {
		return e.b
	}
	e.u64(v.Time)
	e.u8(v.Site)
	e.u8(v.Repairs)
	e.u8(v.RepairSite)
	e.u64(v.Seen[0])
	e.u64(v.Seen[1])
	return e.b
}

func (d *decoder) version() (v cfs.Version) {
	if d.bool() {
		v = cfs.Version{Time: d.u64(), Site: d.u8(), Repairs: d.u8(), RepairSite: d.u8(), Seen: [2]uint64{d.u64(), d.u64()}}
		d.bad = d.bad || v == cfs.Version{}
	}
	return v
}

// XattrVersionKey returns the key of an xattr version.
func XattrVersionKey(i cfs.Ino, name string) []byte {
	return append(Key(PrefixXattrVersion, uint64(i)), name...)
}

// DecodeVersion decodes a version.
func DecodeVersion(b []byte) (cfs.Version, bool) {
	d := newDecoder(b)
	v := d.version()
	return v, d.ok()
}

// Outbox describes the rows under PrefixOutbox.
type Outbox struct {
	Stream uint64
	// The rows in [tail, first) await deletion, and those in [first, next) are not acknowledged.
	Tail, First, Next uint64
	Start, End        Backlog // the totals at first and at next
	Limit             Backlog
	Recording         bool
	StoppedNS         int64 // see repl.Outbox.OldestNS
	Pinned            cfs.Ino
}

// Backlog counts the bytes of records, and of the file data in their stripes.
type Backlog struct{ Bytes, Data uint64 }

func (e *Encoder) backlog(b Backlog) {
	e.u64(b.Bytes)
	e.u64(b.Data)
}

func (d *decoder) backlog() Backlog { return Backlog{d.u64(), d.u64()} }

// Outbox encodes the outbox's state.
func (e *Encoder) Outbox(o *Outbox) []byte {
	for _, v := range [...]uint64{o.Stream, o.Tail, o.First, o.Next} {
		e.u64(v)
	}
	e.backlog(o.Start)
	e.backlog(o.End)
	e.backlog(o.Limit)
	e.bool(o.Recording)
	e.u64(uint64(o.StoppedNS))
	e.u64(uint64(o.Pinned))
	return e.b
}

// DecodeOutbox decodes the outbox's state.
func DecodeOutbox(b []byte) (*Outbox, bool) {
	d := newDecoder(b)
	o := &Outbox{d.u64(), d.u64(), d.u64(), d.u64(), d.backlog(), d.backlog(), d.backlog(), d.bool(), int64(d.u64()), cfs.Ino(d.u64())}
	return o, d.ok() && o.Tail <= o.First && o.First <= o.Next
}

// OutboxRow is a row, with the record still encoded.
type OutboxRow struct {
	Position, End uint64
	TimeNS        int64
	Before        Backlog
	Data          uint64
	Record        []byte // shares memory with the value
}

// OutboxKey returns the key of an outbox row.
func OutboxKey(end uint64) []byte { return Key(PrefixOutbox, end) }

// OutboxRow encodes a record with the backlog before it, and the bytes of file data that it names.
func (e *Encoder) OutboxRow(r *repl.Record, before Backlog, data uint64) []byte {
	e.u64(r.Position)
	e.u64(uint64(r.TimeNS))
	e.backlog(before)
	e.u64(data)
	return e.Message(r)
}

// DecodeOutboxRow decodes an outbox row.
func DecodeOutboxRow(k, v []byte) (OutboxRow, bool) {
	d := newDecoder(v)
	r := OutboxRow{Position: d.u64(), TimeNS: int64(d.u64()), Before: d.backlog(), Data: d.u64(), Record: d.b}
	if len(k) == 9 {
		r.End = Uint64(k[1:])
	}
	return r, !d.bad && r.Position < r.End
}

// Stage is content that is being copied into a hidden extent map. Its inode need not exist yet.
type Stage struct {
	Map     uint32
	Version cfs.Version
	Next    uint64 // see repl.Stage.To
	Stored  uint64
}

// StageKey returns the key of staged content.
func StageKey(i cfs.Ino) []byte { return SubKey(PrefixPairing, PairingStage, uint64(i)) }

// Stage encodes staged content.
func (e *Encoder) Stage(s Stage) []byte {
	e.u32(s.Map)
	e.Version(&s.Version)
	e.u64(s.Next)
	e.u64(s.Stored)
	return e.b
}

// DecodeStage decodes staged content.
func DecodeStage(b []byte) (Stage, bool) {
	d := newDecoder(b)
	s := Stage{d.u32(), d.version(), d.u64(), d.u64()}
	return s, d.ok() && s.Map > 1
}

// The kinds of tombstones, in their keys.
const (
	TombstoneOfLink  = 'l'
	tombstoneOfXattr = 'x'
)

// Tombstone is the version of a removed link or extended attribute.
type Tombstone struct {
	Index   uint64 // at which it was written
	Version cfs.Version
	Saw     [2]uint64 // see repl.Link
}

// TombstonesKey returns the prefix of an inode's tombstones.
func TombstonesKey(i cfs.Ino) []byte { return Key(PrefixTombstone, uint64(i)) }

// LinkTombstoneKey returns the key of a link tombstone.
func LinkTombstoneKey(i cfs.Ino, id uint64) []byte {
	return binary.BigEndian.AppendUint64(append(TombstonesKey(i), TombstoneOfLink), id)
}

// XattrTombstoneKey returns the key of an xattr tombstone.
func XattrTombstoneKey(i cfs.Ino, name string) []byte {
	return append(append(TombstonesKey(i), tombstoneOfXattr), name...)
}

// ValidTombstoneKey reports whether a tombstone key is well formed.
func ValidTombstoneKey(k []byte) bool {
	return len(k) > 10 && (k[9] == tombstoneOfXattr || k[9] == TombstoneOfLink && len(k) == 18)
}

// Tombstone encodes a tombstone.
func (e *Encoder) Tombstone(s Tombstone) []byte {
	e.u64(s.Index)
	e.Version(&s.Version)
	e.u64(s.Saw[0])
	e.u64(s.Saw[1])
	return e.b
}

// DecodeTombstone decodes a tombstone.
func DecodeTombstone(b []byte) (Tombstone, bool) {
	d := newDecoder(b)
	s := Tombstone{d.u64(), d.version(), [2]uint64{d.u64(), d.u64()}}
	return s, d.ok()
}

// Sweep is a pass that deletes the tombstones below an index.
type Sweep struct {
	Below uint64
	Next  []byte // key
}

// SweepKey returns the key of the tombstone sweep.
func SweepKey() []byte { return PairingKey(pairingSweep) }

// Sweep encodes the tombstone sweep.
func (e *Encoder) Sweep(s Sweep) []byte {
	e.u64(s.Below)
	e.bytes(s.Next)
	return e.b
}

// DecodeSweep decodes the tombstone sweep.
func DecodeSweep(b []byte) (Sweep, bool) {
	d := newDecoder(b)
	s := Sweep{d.u64(), d.bytes()}
	return s, d.ok() && len(s.Next) > 0 && s.Next[0] == PrefixTombstone
}

// ProvenanceRow is valid only within its pairing, because a rebuilt peer reuses stripe IDs.
type ProvenanceRow struct {
	Pairing uint64
	repl.Provenance
}

// Code implements repl.Message.
func (r *ProvenanceRow) Code(c *repl.Codec) {
	repl.Uint(c, &r.Pairing)
	r.Provenance.Code(c)
}

// ProvenanceKey returns the key of a stripe's provenance.
func ProvenanceKey(ref cfs.StripeRef) []byte {
	return append(PairingKey(PairingProvenance), StripeKey(ref.PG, ref.Stripe)...)
}

// CopiesRow lists the stripes that hold parts of an origin, oldest first.
type CopiesRow struct{ Stripes []cfs.StripeRef }

// Code implements repl.Message.
func (r *CopiesRow) Code(c *repl.Codec) { repl.List(c, &r.Stripes, repl.CodeStripe) }

// CopiesKey returns the key of the copies of an origin.
func CopiesKey(o repl.Origin) []byte {
	return append([]byte{PrefixPairing, PairingCopies, o.Site}, StripeKey(o.Stripe.PG, o.Stripe.Stripe)...)
}
