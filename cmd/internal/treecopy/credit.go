package treecopy

import (
	"cmp"
	"math"
	"slices"

	"github.com/claudefs/claudefs/cfs"
)

// A copy exists beside the file that it replaces until it is published. Quotas would count both, so
// the writer exempts as much of the copy as publishing it frees.

// grantCredits sets entry.frees for the new inodes of a plan. An old file with several names counts
// only if the plan replaces all of them, and only once.
func (p *plan) grantCredits() {
	names := map[cfs.Ino]uint32{}
	for _, e := range slices.Concat(p.dirs, p.files, p.links) {
		if old := cmp.Or(e.old, e.displaced); old != nil {
			names[old.Ino]++
		}
	}
	for _, e := range slices.Concat(p.dirs, p.files) {
		if old := cmp.Or(e.old, e.displaced); old != nil && (old.IsDir() || names[old.Ino] >= old.Nlink) {
			e.frees, names[old.Ino] = old, 0
		}
	}
}

// growthBytes returns how many bytes of an entry's copy must fit the quotas.
func (e *entry) growthBytes() uint64 {
	if e.frees == nil || !e.frees.IsRegular() {
		return math.MaxUint64
	}
	stored := func(n *inode) uint64 { return min(n.Blocks*512, n.Size) }
	return stored(e.src) - min(stored(e.src), stored(e.frees))
}

// cutExtents divides extents after their first n bytes, and returns how many bytes of n are left.
func cutExtents(extents []cfs.Extent, n uint64) (head, tail []cfs.Extent, left uint64) {
	for i, x := range extents {
		switch {
		case n == 0:
			return extents[:i], extents[i:], 0
		case n < x.Len:
			head = append(slices.Clone(extents[:i]), x.Slice(x.Off, x.Off+n))
			return head, append([]cfs.Extent{x.Slice(x.Off+n, x.End())}, extents[i+1:]...), 0
		}
		n -= x.Len
	}
	return extents, nil, n
}
