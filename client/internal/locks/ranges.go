package locks

import (
	"cmp"
	"slices"

	"github.com/claudefs/claudefs/cfs"
)

// lockedRanges are the locks of one owner on a file: sorted, disjoint, and merged where they have
// the same type. They are never modified in place.
type lockedRanges []cfs.Lock

// with returns the ranges after setting l, which unlocks if its type is LockNone.
func (r lockedRanges) with(l *cfs.Lock) lockedRanges {
	out := make(lockedRanges, 0, len(r)+2)
	for _, x := range r {
		out = append(out, x.Without(l)...)
	}
	if l.Type != cfs.LockNone {
		out = append(out, *l)
		slices.SortFunc(out, func(a, b cfs.Lock) int { return cmp.Compare(a.Start, b.Start) })
	}
	joined := out[:0]
	for _, x := range out {
		if n := len(joined); n > 0 && joined[n-1].Type == x.Type && joined[n-1].End == x.Start-1 {
			joined[n-1].End = x.End
			continue
		}
		joined = append(joined, x)
	}
	return joined
}

// within partitions [start, end], with LockNone for the unlocked parts.
func (r lockedRanges) within(start, end uint64) (out []cfs.Lock) {
	for _, x := range r {
		if x.End < start || x.Start > end {
			continue
		}
		if x.Start > start {
			out = append(out, cfs.Lock{Start: start, End: x.Start - 1, Type: cfs.LockNone})
		}
		out = append(out, cfs.Lock{Start: max(x.Start, start), End: min(x.End, end), Type: x.Type})
		if x.End >= end {
			return out
		}
		start = x.End + 1
	}
	return append(out, cfs.Lock{Start: start, End: end, Type: cfs.LockNone})
}
