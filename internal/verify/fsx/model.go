package fsx

import (
	"bytes"
	"encoding/binary"
	"fmt"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/verify/posixcheck"
)

const multiplier, inverse = 2654435769, 0x144cbc89 // inverses modulo 1<<32

// stamped returns n bytes for offset off. Each word encodes the operation and its own offset.
func (x *exerciser) stamped(off int64, n int) []byte {
	p := make([]byte, 0, n+8)
	for at := off &^ 3; len(p) < n+4; at += 4 {
		p = binary.LittleEndian.AppendUint32(p, uint32(x.n)*multiplier^uint32(at>>2))
	}
	return p[off&3:][:n]
}

// origin names the operation that wrote the word at an offset, assuming that it was written there.
func origin(p []byte, at int) string {
	at &^= 3
	if at+4 > len(p) {
		return "at the end"
	}
	word := binary.LittleEndian.Uint32(p[at:])
	if word == 0 {
		return "zeros"
	}
	return fmt.Sprintf("operation %d, if it was written there", (word^uint32(at>>2))*inverse)
}

// area returns a random range below limit. Half of the ranges start at a block boundary.
func (x *exerciser) area(limit int64) (off int64, n int) {
	if limit <= 0 {
		return 0, 0
	}
	off, n = x.rng.Int64N(limit), 1+x.rng.IntN(maxOpBytes>>(2*x.rng.IntN(5)))
	switch x.rng.IntN(4) {
	case 0:
		off &^= cfs.BlockSize - 1
	case 1:
		off, n = off&^(cfs.BlockSize-1), (n+cfs.BlockSize-1)&^(cfs.BlockSize-1)
	}
	return off, int(min(int64(n), limit-off))
}

// grow extends the model to at least n bytes.
func (x *exerciser) grow(n int64) {
	if more := n - int64(len(x.want)); more > 0 {
		x.want = append(x.want, make([]byte, more)...)
	}
}

// compare returns an error that describes the first difference in data read at off.
func (x *exerciser) compare(off int64, got []byte, want []byte) error {
	if bytes.Equal(got, want) {
		return nil
	}
	i := posixcheck.FirstDifference(got, want)
	if i == len(got) || i == len(want) {
		return fmt.Errorf("%d bytes at %d, want %d", len(got), off, len(want))
	}
	at := int(off) + i
	whole := append([]byte(nil), x.want[:min(len(x.want), at&^3)]...)
	whole = append(whole, got[max(0, i-at&3):]...)
	return fmt.Errorf("first difference at %d (%#x): %#x, from %s; want %#x, from %s", at, at, got[i], origin(whole, at), want[i], origin(x.want, at))
}
