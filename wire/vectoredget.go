package wire

import "github.com/claudefs/claudefs/wire/wirepb"

// Limits of an OpGetShard request with several ranges.
const (
	MaxVectorRanges = 64
	MaxVectorBytes  = 256 << 10
)

// GetBytes returns the size of all ranges of a get.
func GetBytes(m *wirepb.GetShard) uint64 {
	n := uint64(m.Len)
	for _, r := range m.More {
		n += uint64(r.GetLen())
	}
	return n
}
