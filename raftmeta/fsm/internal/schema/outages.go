package schema

import (
	"encoding/binary"

	"github.com/claudefs/claudefs/internal/use"
)

const outageBytes = 16

// EncodeOutages returns the start and the end of each outage, as little-endian numbers.
func EncodeOutages(all use.Outages) (b []byte) {
	for _, o := range all {
		b = binary.LittleEndian.AppendUint64(b, uint64(o.FromNS))
		b = binary.LittleEndian.AppendUint64(b, uint64(o.ToNS))
	}
	return b
}

// DecodeOutages reverses EncodeOutages, and reports whether b is valid.
func DecodeOutages(b []byte) (all use.Outages, ok bool) {
	if len(b)%outageBytes != 0 || len(b) > use.MaxOutages*outageBytes {
		return nil, false
	}
	for ; len(b) > 0; b = b[outageBytes:] {
		all = append(all, use.Outage{FromNS: int64(binary.LittleEndian.Uint64(b)), ToNS: int64(binary.LittleEndian.Uint64(b[8:]))})
	}
	return all, true
}
