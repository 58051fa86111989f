// Package xdr reads and writes the primitives of XDR (RFC 4506) over byte slices, without
// allocating. Strings are bytes: they need not be ASCII or UTF-8.
//
// A Reader's error is sticky, so a decoder reads all its fields and checks once:
//
//	dir, name := r.Opaque(64), r.String(255)
//	if r.Err() != nil {
//		return r.Err()
//	}
package xdr

import (
	"encoding/binary"
	"errors"
	"slices"
)

// ErrMalformed reports input that is truncated, or has a length or value out of range.
var ErrMalformed = errors.New("malformed XDR data")

// Pad returns the number of zero bytes that follow n bytes of opaque data.
func Pad(n int) int { return -n & 3 }

// Reader decodes a message. After an error, all its methods return zero values.
type Reader struct {
	b   []byte
	bad bool
}

// NewReader returns a Reader of b. The slices that it returns refer to b.
func NewReader(b []byte) Reader { return Reader{b: b} }

// Err returns ErrMalformed if any read has failed.
func (r *Reader) Err() error {
	if r.bad {
		return ErrMalformed
	}
	return nil
}

// Fail marks the input as malformed, for example because a union's discriminant is unknown.
func (r *Reader) Fail() { r.b, r.bad = nil, true }

// Rest returns the unread bytes without consuming them.
func (r *Reader) Rest() []byte { return r.b }

// Fixed reads n bytes of fixed-length opaque data.
func (r *Reader) Fixed(n int) []byte {
	if n < 0 || n > len(r.b)-Pad(n) {
		r.Fail()
		return nil
	}
	p := r.b[:n:n]
	r.b = r.b[n+Pad(n):]
	return p
}

// Uint32 reads an unsigned integer or an enum.
func (r *Reader) Uint32() uint32 {
	if p := r.Fixed(4); len(p) == 4 {
		return binary.BigEndian.Uint32(p)
	}
	return 0
}

// Uint64 reads an unsigned hyper integer.
func (r *Reader) Uint64() uint64 {
	if p := r.Fixed(8); len(p) == 8 {
		return binary.BigEndian.Uint64(p)
	}
	return 0
}

// Bool reads a boolean, which must be 0 or 1.
func (r *Reader) Bool() bool {
	v := r.Uint32()
	if v > 1 {
		r.Fail()
	}
	return v == 1
}

// Count reads the length of an array, which must not exceed limit. It also rejects a length that
// the remaining input could not hold, at four bytes for each element.
func (r *Reader) Count(limit int) int {
	n := uint64(r.Uint32())
	if n > uint64(min(limit, len(r.b)/4)) {
		r.Fail()
		return 0
	}
	return int(n)
}

// Opaque reads variable-length opaque data of at most limit bytes.
func (r *Reader) Opaque(limit int) []byte {
	n := uint64(r.Uint32())
	if n > uint64(min(limit, len(r.b))) {
		r.Fail()
		return nil
	}
	return r.Fixed(int(n))
}

// String is like Opaque, but returns a copy.
func (r *Reader) String(limit int) string { return string(r.Opaque(limit)) }

// Writer encodes a message by appending to B. The zero value is ready to use.
type Writer struct{ B []byte }

// Len returns the number of bytes written.
func (w *Writer) Len() int { return len(w.B) }

// Truncate discards everything after the first n bytes.
func (w *Writer) Truncate(n int) { w.B = w.B[:n] }

// Uint32 writes an unsigned integer or an enum.
func (w *Writer) Uint32(v uint32) { w.B = binary.BigEndian.AppendUint32(w.B, v) }

// Uint64 writes an unsigned hyper integer.
func (w *Writer) Uint64(v uint64) { w.B = binary.BigEndian.AppendUint64(w.B, v) }

// Bool writes a boolean.
func (w *Writer) Bool(v bool) {
	if v {
		w.Uint32(1)
	} else {
		w.Uint32(0)
	}
}

// Fixed writes fixed-length opaque data.
func (w *Writer) Fixed(p []byte) {
	w.B = append(w.B, p...)
	w.pad(len(p))
}

// Opaque writes variable-length opaque data.
func (w *Writer) Opaque(p []byte) {
	w.Uint32(uint32(len(p)))
	w.Fixed(p)
}

// String writes a string.
func (w *Writer) String(s string) {
	w.Uint32(uint32(len(s)))
	w.B = append(w.B, s...)
	w.pad(len(s))
}

// Placeholder writes a zero, and returns its position for SetUint32.
func (w *Writer) Placeholder() (at int) {
	w.Uint32(0)
	return len(w.B) - 4
}

// SetUint32 overwrites the integer at a position.
func (w *Writer) SetUint32(at int, v uint32) { binary.BigEndian.PutUint32(w.B[at:], v) }

// BeginOpaque returns room for up to limit bytes of variable-length opaque data, which the caller
// fills in place. The next call on w must be EndOpaque or Truncate.
func (w *Writer) BeginOpaque(limit int) []byte {
	w.B = slices.Grow(w.B, 4+limit+Pad(limit))
	start := len(w.B) + 4
	return w.B[start : start+limit : start+limit]
}

// EndOpaque adds the first n bytes of BeginOpaque's result to the message.
func (w *Writer) EndOpaque(n int) {
	w.Uint32(uint32(n))
	w.B = w.B[:len(w.B)+n]
	w.pad(n)
}

func (w *Writer) pad(n int) { w.B = append(w.B, "\x00\x00\x00"[:Pad(n)]...) }
