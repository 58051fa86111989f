package repl

import (
	"bytes"
	"encoding/binary"
	"math"

	"github.com/claudefs/claudefs/cfs"
)

const (
	// formatVersion starts every encoded message.
	formatVersion = 1
	// maxItems bounds the list elements of one message, and with them the memory that it decodes to.
	maxItems = 1 << 20
	// maxReserved bounds the list elements that are allocated before they are decoded.
	maxReserved = 256
)

// Message is a value that has an encoding.
type Message interface {
	// Code passes each field to c, in order.
	Code(c *Codec)
}

// Codec encodes or decodes the fields that it is given, so that one method defines both directions.
type Codec struct {
	b        []byte // the output so far, or the input that is left
	decoding bool
	bad      bool
	items    int
}

// Encode returns the encoding of m.
func Encode(m Message) []byte { return Append(nil, m) }

// Append appends the encoding of m to b.
func Append(b []byte, m Message) []byte {
	c := Codec{b: append(b, formatVersion)}
	m.Code(&c)
	return c.b
}

// Decode fills m, which must be zero, from b. Its byte slices share memory with b.
func Decode(b []byte, m Message) error {
	if len(b) > 0 && b[0] != formatVersion {
		return cfs.Errorf("decode", cfs.Unsupported, "replication message of version %d, want %d", b[0], formatVersion)
	}
	c := Codec{b: b[min(len(b), 1):], decoding: true}
	if m.Code(&c); c.bad || len(c.b) > 0 || len(b) == 0 {
		return cfs.Errorf("decode", cfs.BadRequest, "malformed replication message of %d bytes", len(b))
	}
	return nil
}

// DecodeCopy is like Decode, but m shares no memory with b.
func DecodeCopy(b []byte, m Message) error { return Decode(bytes.Clone(b), m) }

// Uint codes an unsigned integer as a varint of minimal length.
func Uint[T ~uint8 | ~uint32 | ~uint64](c *Codec, v *T) {
	if !c.decoding {
		c.b = binary.AppendUvarint(c.b, uint64(*v))
		return
	}
	u, n := binary.Uvarint(c.b)
	if c.bad || n <= 0 || uint64(T(u)) != u || n > 1 && c.b[n-1] == 0 {
		c.bad = true
		return
	}
	*v, c.b = T(u), c.b[n:]
}

// Int codes a signed integer as its two's complement.
func (c *Codec) Int(v *int64) {
	u := uint64(*v)
	if Uint(c, &u); c.decoding {
		*v = int64(u)
	}
}

// Flags codes up to 64 booleans as one integer.
func (c *Codec) Flags(flags ...*bool) {
	var bits uint64
	for i, f := range flags {
		if *f {
			bits |= 1 << i
		}
	}
	if Uint(c, &bits); !c.decoding {
		return
	}
	for i, f := range flags {
		*f = bits&(1<<i) != 0
	}
	c.bad = c.bad || bits>>len(flags) != 0
}

// length codes the length of a list or string. Each element takes at least one byte.
func (c *Codec) length(n, limit int) int {
	u := uint64(n)
	if Uint(c, &u); c.decoding && (c.bad || u > uint64(min(limit, len(c.b)))) {
		c.bad = true
		return 0
	}
	return int(u)
}

// Bytes codes a byte string. An empty one decodes as nil.
func (c *Codec) Bytes(v *[]byte) {
	switch n := c.length(len(*v), math.MaxInt); {
	case !c.decoding:
		c.b = append(c.b, *v...)
	case n > 0:
		*v, c.b = c.b[:n:n], c.b[n:]
	}
}

// String codes a string.
func (c *Codec) String(v *string) {
	n := c.length(len(*v), math.MaxInt)
	if !c.decoding {
		c.b = append(c.b, *v...)
		return
	}
	*v, c.b = string(c.b[:n]), c.b[n:]
}

// List codes a slice, each element by code. A decoded slice grows with the elements that are
// present, so a false length costs little memory.
func List[T any](c *Codec, v *[]T, code func(*T, *Codec)) {
	n := c.length(len(*v), maxItems-c.items)
	if c.decoding && n > 0 {
		*v, c.items = make([]T, min(n, maxReserved)), c.items+n
	}
	for i := 0; i < n && !c.bad; i++ {
		if i == len(*v) {
			*v = append(make([]T, 0, min(n, 4*i)), *v...)[:min(n, 4*i)]
		}
		code(&(*v)[i], c)
	}
}

// Optional codes a pointer that may be nil.
func Optional[T any](c *Codec, v **T, code func(*T, *Codec)) {
	present := *v != nil
	if c.Flags(&present); !present || c.bad {
		return
	}
	if c.decoding {
		*v = new(T)
	}
	code(*v, c)
}

// Extension codes fields that were added to the end of a whole message. They are left out unless
// used reports true, so that an older decoder accepts a message that does not need them.
func (c *Codec) Extension(used func() bool, code func()) {
	if c.decoding && len(c.b) > 0 || !c.decoding && used() {
		code()
		c.bad = c.bad || !used()
	}
}

// Inos codes a list of inode numbers.
func (c *Codec) Inos(v *[]cfs.Ino) { List(c, v, func(i *cfs.Ino, c *Codec) { Uint(c, i) }) }

// Version codes a version. The writer's own entry of Seen is nearly always Time, so it is coded as
// the difference.
func (c *Codec) Version(v *cfs.Version) {
	Uint(c, &v.Time)
	Uint(c, &v.Site)
	Uint(c, &v.Repairs)
	Uint(c, &v.RepairSite)
	own := v.Site & 1
	age := v.Time - v.Seen[own]
	Uint(c, &age)
	Uint(c, &v.Seen[1-own])
	if c.decoding {
		v.Seen[own] = v.Time - age
	}
}

// Extents codes a list of extents.
func (c *Codec) Extents(v *[]cfs.Extent) { List(c, v, codeExtent) }

func codeExtent(x *cfs.Extent, c *Codec) {
	Uint(c, &x.Kind)
	Uint(c, &x.Off)
	Uint(c, &x.Len)
	switch x.Kind {
	case cfs.ExtentInline:
		c.Bytes(&x.Inline)
	case cfs.ExtentStripe:
		Uint(c, &x.PG)
		Uint(c, &x.Stripe.Session)
		Uint(c, &x.Stripe.Counter)
		Uint(c, &x.StripeOff)
		Uint(c, &x.StripeLen)
	}
}
