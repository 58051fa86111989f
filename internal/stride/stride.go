package stride

import (
	"slices"

	"github.com/claudefs/claudefs/cfs"
)

// MaxRecords bounds the records in a request for a lease.
const MaxRecords = 256

// Pattern is the first Len bytes of every Stride bytes in [Off, End). If Stride is 0, it is all of
// them.
type Pattern struct{ Off, End, Len, Stride uint64 }

// All is every byte of a file.
var All = Pattern{End: cfs.MaxFileSize}

// Valid reports whether p may be requested.
func (p Pattern) Valid() bool {
	if p.Off >= p.End || p.End > cfs.MaxFileSize {
		return false
	}
	return p.Stride == 0 || 0 < p.Len && p.Len < p.Stride && p.Stride <= cfs.MaxFileSize && (p.End-p.Off)/p.Stride <= MaxRecords
}

// next returns the first byte of p at or after x, or p.End.
func (p Pattern) next(x uint64) uint64 {
	if x = max(x, p.Off); p.Stride != 0 && (x-p.Off)%p.Stride >= p.Len {
		x += p.Stride - (x-p.Off)%p.Stride
	}
	return min(x, p.End)
}

// Covers reports whether p has all bytes of [off, end).
func (p Pattern) Covers(off, end uint64) bool {
	return p.Off <= off && end <= p.End && (p.Stride == 0 || (off-p.Off)%p.Stride+(end-off) <= p.Len)
}

// Before returns the part of p that precedes the first byte that q has too.
func (p Pattern) Before(q Pattern) Pattern {
	from := max(p.Off, q.Off)
	for x := p.next(from); x < min(p.End, q.End); x = p.next(q.next(x)) {
		if q.next(x) == x {
			p.End = x
		}
		if p.Stride == q.Stride && x-from > p.Stride { // The rest repeats.
			break
		}
	}
	return p
}

// Set is a union of patterns.
type Set []Pattern

// Add returns the union of s and p. A pattern that continues another takes no room.
func (s Set) Add(p Pattern) Set {
	for i, q := range s {
		if q.Stride == p.Stride && q.Len == p.Len && q.Off <= p.Off && p.Off <= q.End && (p.Stride == 0 || (p.Off-q.Off)%p.Stride == 0) {
			s[i].End = max(q.End, p.End)
			return s
		}
	}
	return append(s, p)
}

// Covers reports whether one pattern has all bytes of [off, end).
func (s Set) Covers(off, end uint64) bool {
	return slices.ContainsFunc(s, func(p Pattern) bool { return p.Covers(off, end) })
}

// Overlaps reports whether s has any byte of [off, end).
func (s Set) Overlaps(off, end uint64) bool {
	return slices.ContainsFunc(s, func(p Pattern) bool { return p.next(off) < min(end, p.End) })
}
