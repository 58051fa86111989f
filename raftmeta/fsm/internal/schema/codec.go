package schema

import (
	"encoding/binary"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/repl"
)

// RecordVersion starts every value. A record of another version halts the replica.
const RecordVersion = 2

// Encoder appends little-endian fields. Its zero value needs a Reset.
type Encoder struct{ b []byte }

func newEncoder(size int) *Encoder { return &Encoder{append(make([]byte, 0, size+1), RecordVersion)} }

// Reset starts a new record in the memory of the previous one.
func (e *Encoder) Reset() *Encoder {
	e.b = append(e.b[:0], RecordVersion)
	return e
}

func (e *Encoder) u8(v uint8) { e.b = append(e.b, v) }

func (e *Encoder) u16(v uint16) { e.b = binary.LittleEndian.AppendUint16(e.b, v) }

func (e *Encoder) u32(v uint32) { e.b = binary.LittleEndian.AppendUint32(e.b, v) }

func (e *Encoder) u64(v uint64) { e.b = binary.LittleEndian.AppendUint64(e.b, v) }

func (e *Encoder) uvarint(v uint64) { e.b = binary.AppendUvarint(e.b, v) }

func (e *Encoder) bool(v bool) { e.u8(FlagIf(v, 1)) }

func (e *Encoder) bytes(v []byte) {
	e.u32(uint32(len(v)))
	e.b = append(e.b, v...)
}

// decoder reads the fields of a record. After the first error bad stays set.
type decoder struct {
	b   []byte
	bad bool
}

func newDecoder(b []byte) *decoder {
	d := &decoder{b: b}
	if d.u8() != RecordVersion {
		d.bad = true
	}
	return d
}

func (d *decoder) take(n int) []byte {
	if d.bad || len(d.b) < n {
		d.bad = true
		return make([]byte, min(n, 8))
	}
	v := d.b[:n]
	d.b = d.b[n:]
	return v
}

func (d *decoder) u8() uint8 { return d.take(1)[0] }

func (d *decoder) u16() uint16 { return binary.LittleEndian.Uint16(d.take(2)) }

func (d *decoder) u32() uint32 { return binary.LittleEndian.Uint32(d.take(4)) }

func (d *decoder) u64() uint64 { return binary.LittleEndian.Uint64(d.take(8)) }

// uvarint accepts only the shortest encoding of a number.
func (d *decoder) uvarint() uint64 {
	v, n := binary.Uvarint(d.b)
	if n <= 0 || n > 1 && d.b[n-1] == 0 {
		d.bad = true
		return 0
	}
	d.b = d.b[n:]
	return v
}

// bool accepts only 0 and 1.
func (d *decoder) bool() bool {
	v := d.u8()
	if v > 1 {
		d.bad = true
	}
	return v == 1
}

func (d *decoder) bytes() []byte {
	n := d.u32()
	if d.bad || uint64(n) > uint64(len(d.b)) {
		d.bad = true
		return nil
	}
	return append([]byte(nil), d.take(int(n))...)
}

// ok reports whether the record had every field and no trailing bytes.
func (d *decoder) ok() bool { return !d.bad && len(d.b) == 0 }

// FlagIf returns flag if on is true, and otherwise 0.
func FlagIf(on bool, flag uint8) uint8 {
	if on {
		return flag
	}
	return 0
}

// EncodeBytes encodes the target of a symbolic link, or the value of an extended attribute.
func EncodeBytes(v []byte) []byte { return append([]byte{RecordVersion}, v...) }

// DecodeBytes returns a copy of the bytes that EncodeBytes stored.
func DecodeBytes(b []byte) ([]byte, bool) {
	if len(b) == 0 || b[0] != RecordVersion {
		return nil, false
	}
	return append([]byte(nil), b[1:]...), true
}

// Message encodes a message of package repl.
func (e *Encoder) Message(m repl.Message) []byte {
	e.b = repl.Append(e.b, m)
	return e.b
}

// DecodeMessage decodes a message of package repl.
func DecodeMessage(v []byte, m repl.Message) bool {
	return len(v) > 0 && v[0] == RecordVersion && repl.DecodeCopy(v[1:], m) == nil
}

// CorruptRecord returns the error for a row that is invalid or missing.
func CorruptRecord(key []byte) error {
	return cfs.Errorf("apply", cfs.Corrupt, "state record %q", string(key))
}
