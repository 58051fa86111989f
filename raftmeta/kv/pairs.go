package kv

import (
	"encoding/binary"
	"fmt"

	"github.com/claudefs/claudefs/cfs"
)

// MaxPairBytes bounds the key or the value of a pair, in bytes. The largest value is a change in the journal with the
// bytes of a whole command.
const MaxPairBytes = 4 << 20

// AppendPair appends a pair in its transfer form: for the key and for the value
// a 4-byte little-endian length and the bytes.
func AppendPair(b, k, v []byte) []byte {
	b = binary.LittleEndian.AppendUint32(b, uint32(len(k)))
	b = append(b, k...)
	b = binary.LittleEndian.AppendUint32(b, uint32(len(v)))
	return append(b, v...)
}

// EachPair calls fn with every pair of b, which AppendPair wrote; the slices are valid during the call. The rest is
// the beginning of a pair that is not whole. A length beyond MaxPairBytes is cfs.Corrupt.
func EachPair(b []byte, fn func(k, v []byte) error) (rest []byte, err error) {
	for total := len(b); ; {
		k, after, err := part(b)
		if err == nil && after != nil {
			var v []byte
			if v, after, err = part(after); err == nil && after != nil {
				err = fn(k, v)
			}
		}
		if err != nil {
			return nil, cfs.E(fmt.Sprintf("read pair at offset %d", total-len(b)), cfs.KindOf(err), err)
		}
		if after == nil {
			return b, nil
		}
		b = after
	}
}

// part takes a key or a value off b; after is nil if b does not have all of it.
func part(b []byte) (p, after []byte, err error) {
	if len(b) < 4 {
		return nil, nil, nil
	}
	n := binary.LittleEndian.Uint32(b)
	if n > MaxPairBytes {
		return nil, nil, cfs.Errorf("", cfs.Corrupt, "invalid length %d", n)
	}
	if int(n) > len(b)-4 {
		return nil, nil, nil
	}
	return b[4 : 4+n], b[4+n:], nil
}
