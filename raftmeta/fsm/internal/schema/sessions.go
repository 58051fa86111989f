package schema

import (
	"encoding/binary"
	"strings"

	"github.com/claudefs/claudefs/cfs"
)

// Session is the replicated part of a session.
type Session struct {
	Floor    uint64 // the session commits no new stripe below it
	LowWater uint64 // replies below it are deleted
	Highest  uint64 // highest sequence number applied
	OpenedNS int64
	Name     string
	Key      string      // stored only if it is not empty
	Grant    cfs.GrantID // of the certificate that opened it
	Service  string      // that it has taken
	Retired  bool        // another session has taken its service
}

// LowWaterAfter returns the low-water mark after a command, which keeps its own reply.
func (s *Session) LowWaterAfter(cmd *cfs.Command) uint64 {
	return max(s.LowWater, min(cmd.LowWater, cmd.Seq))
}

// SessionKey returns the key of a session.
func SessionKey(s cfs.SessionID) []byte { return Key(PrefixSession, uint64(s)) }

// EndedKey returns the key that queues the remaining rows of a session for deletion.
func EndedKey(s cfs.SessionID) []byte { return Key(PrefixEnded, uint64(s)) }

// HoldKey returns the key of a session's reference to an orphan.
func HoldKey(i cfs.Ino, s cfs.SessionID) []byte { return key2(PrefixHold, uint64(i), uint64(s)) }

// HeldByKey returns the key of that reference in the session's index.
func HeldByKey(s cfs.SessionID, i cfs.Ino) []byte { return key2(PrefixHeldBy, uint64(s), uint64(i)) }

// EncodeSession encodes a session.
func EncodeSession(s *Session) []byte { return newEncoder(40 + len(s.Name)).Session(s) }

// Session encodes a session.
func (e *Encoder) Session(s *Session) []byte {
	e.u64(s.Floor)
	e.u64(s.LowWater)
	e.u64(s.Highest)
	e.u64(uint64(s.OpenedNS))
	e.u32(uint32(len(s.Name)))
	e.b = append(e.b, s.Name...)
	if s.Service == "" {
		e.b = append(e.b, s.Key...)
		e.optionalGrant(s.Grant)
		return e.b
	}
	var key [cfs.KeyDigits]byte
	copy(key[:], s.Key)
	e.b = append(e.b, key[:]...)
	e.u64(uint64(s.Grant))
	e.bool(s.Retired)
	e.optionalService(s.Service)
	return e.b
}

// DecodeSession decodes a session.
func DecodeSession(b []byte) (*Session, bool) {
	d := newDecoder(b)
	s := &Session{Floor: d.u64(), LowWater: d.u64(), Highest: d.u64(), OpenedNS: int64(d.u64()), Name: string(d.bytes())}
	switch {
	case len(d.b) > cfs.KeyDigits+8: // With a service, the key and the grant are always stored.
		s.Key, s.Grant = strings.TrimRight(string(d.take(cfs.KeyDigits)), "\x00"), cfs.GrantID(d.u64())
		s.Retired, s.Service = d.bool(), d.optionalService()
		d.bad = d.bad || s.Service == ""
	case len(d.b) >= cfs.KeyDigits:
		s.Key, s.Grant = string(d.take(cfs.KeyDigits)), d.optionalGrant()
	}
	return s, d.ok()
}

// ReplyKey returns the key of a saved reply.
func ReplyKey(s cfs.SessionID, seq uint64) []byte { return key2(PrefixReply, uint64(s), seq) }

// The forms of the attributes in a saved reply.
const (
	attrAbsent = iota
	attrPlain
	attrWithVolume
	attrWithContent
)

func (e *Encoder) resultAttr(a *cfs.Attr) {
	switch {
	case a.Ino == 0:
		e.u8(attrAbsent)
	case a.ContentGen != 0: // Only a file has one, and only a directory has snapshots.
		e.u8(attrWithContent)
		e.attr(a)
		e.u32(uint32(a.Volume))
		e.uvarint(a.ContentGen)
	case a.Volume == 0 && !a.HasSnapshots:
		e.u8(attrPlain)
		e.attr(a)
	default:
		e.u8(attrWithVolume)
		e.attr(a)
		e.u32(uint32(a.Volume))
		e.bool(a.HasSnapshots)
	}
}

func (d *decoder) resultAttr() (a cfs.Attr) {
	form := d.u8()
	if form == attrAbsent {
		return a
	}
	if a = d.attr(); form == attrWithVolume {
		a.Volume, a.HasSnapshots = cfs.VolumeID(d.u32()), d.bool()
		d.bad = d.bad || a.Volume == 0 && !a.HasSnapshots
	} else if form == attrWithContent {
		a.Volume, a.ContentGen = cfs.VolumeID(d.u32()), d.uvarint()
		d.bad = d.bad || a.ContentGen == 0
	}
	d.bad = d.bad || a.Ino == 0 || form > attrWithContent
	return a
}

// Reply encodes a saved reply.
func (e *Encoder) Reply(r *cfs.Reply) []byte {
	e.u8(uint8(r.Kind))
	e.u16(r.Failed)
	e.u64(r.Index)
	e.u16(uint16(len(r.Results)))
	for i := range r.Results {
		res := &r.Results[i]
		for _, a := range [...]*cfs.Attr{&res.Attr, &res.Dir, &res.NewDir} {
			e.resultAttr(a)
		}
		e.u64(uint64(res.Session))
		e.u64(res.DirWas)
	}
	return e.b
}

// DecodeReply decodes a saved reply.
func DecodeReply(b []byte) (*cfs.Reply, bool) {
	d := newDecoder(b)
	r := &cfs.Reply{Kind: cfs.Kind(d.u8()), Failed: d.u16(), Index: d.u64()}
	for n := d.u16(); n > 0 && !d.bad; n-- {
		var res cfs.Result
		for _, a := range []*cfs.Attr{&res.Attr, &res.Dir, &res.NewDir} {
			*a = d.resultAttr()
		}
		res.Session = cfs.SessionID(d.u64())
		res.DirWas = d.u64()
		r.Results = append(r.Results, res)
	}
	return r, d.ok()
}

// MaxInoRanges bounds the grants that a session has not used up.
const MaxInoRanges = 4

// InoRange is a range [First, End) of inode numbers that a session may use.
type InoRange struct{ First, End cfs.Ino }

// InosKey returns the key of a session's granted inode numbers.
func InosKey(s cfs.SessionID) []byte { return Key(PrefixInos, uint64(s)) }

// EncodeInos encodes the inode numbers that a session may use.
func EncodeInos(rs []InoRange) []byte {
	e := newEncoder(1 + 16*len(rs))
	e.u8(uint8(len(rs)))
	for _, r := range rs {
		e.u64(uint64(r.First))
		e.u64(uint64(r.End))
	}
	return e.b
}

// DecodeInos accepts only non-empty ranges in ascending order.
func DecodeInos(b []byte) ([]InoRange, bool) {
	d := newDecoder(b)
	n := int(d.u8())
	if n == 0 || n > MaxInoRanges {
		return nil, false
	}
	rs := make([]InoRange, n)
	last, good := cfs.Ino(0), true
	for i := range rs {
		rs[i] = InoRange{cfs.Ino(d.u64()), cfs.Ino(d.u64())}
		good = good && rs[i].First >= last && rs[i].First < rs[i].End
		last = rs[i].End
	}
	return rs, good && d.ok()
}

// maxSuspendedFiles is the number of inodes that fit in the value of an operation.
const maxSuspendedFiles = cfs.MaxXattrValue/8 - 1

// Suspension is the record of a session whose client has been silent for longer than any of its
// leases last. A leader may end such a session without waiting.
type Suspension struct {
	// Written lists the files that the client may have open for writing.
	Written []cfs.Ino
	// Complete is false if there may be others.
	Complete bool
}

// Encode returns the value for cfs.OpSuspendSession. A list that does not fit becomes incomplete.
func (s Suspension) Encode() []byte {
	if len(s.Written) > maxSuspendedFiles {
		s = Suspension{}
	}
	e := newEncoder(2 + 8*len(s.Written))
	e.bool(s.Complete)
	for _, i := range s.Written {
		e.u64(uint64(i))
	}
	return e.b
}

// SuspensionKey returns the key of a suspension.
func SuspensionKey(id cfs.SessionID) []byte { return Key(PrefixSuspension, uint64(id)) }

// DecodeSuspension decodes a suspension.
func DecodeSuspension(b []byte) (*Suspension, bool) {
	d := newDecoder(b)
	s := &Suspension{Complete: d.bool()}
	for range len(d.b) / 8 {
		s.Written = append(s.Written, cfs.Ino(d.u64()))
	}
	return s, d.ok() && len(s.Written) <= maxSuspendedFiles
}

// RangeHolderKey returns the key that lets a session hold range leases on a file.
func RangeHolderKey(id cfs.SessionID, i cfs.Ino) []byte {
	return binary.BigEndian.AppendUint64(Key(PrefixRangeHolder, uint64(id)), uint64(i))
}
