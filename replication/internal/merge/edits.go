package merge

import (
	"slices"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/repl"
	"github.com/claudefs/claudefs/replication/internal/spans"
)

// netEdit returns one edit that has the effect of several in a row. It names no bytes that a later
// one overwrites or truncates. If it is whole, its extents are in order and none is a hole.
func netEdit(edits []edit) edit {
	sum := edits[0]
	if len(edits) == 1 {
		return sum
	}
	// An allocation only fills holes, so it can wait until after the writes.
	var writes, allocations spans.Map[*cfs.Extent]
	for _, e := range edits {
		if sum.Version, sum.Size, sum.Digest = e.Version, e.Size, nil; !e.Whole {
			sum.Cut = min(sum.Cut, e.Cut)
			writes.Clear(e.Cut, repl.NoCut)
			allocations.Clear(e.Cut, repl.NoCut)
		}
		for i := range e.Extents {
			if x := &e.Extents[i]; x.Kind == cfs.ExtentUnwritten {
				allocations.Set(x.Off, x.End(), x)
			} else {
				allocations.Clear(x.Off, x.End())
				writes.Set(x.Off, x.End(), x)
			}
		}
	}
	if sum.Whole {
		for _, w := range writes {
			if w.Value.Kind != cfs.ExtentHole {
				allocations.Set(w.Off, w.End, w.Value)
			}
		}
		writes = nil
	}
	sum.Extents = nil
	for _, s := range slices.Concat(writes, allocations) {
		sum.Extents = append(sum.Extents, s.Value.Slice(s.Off, s.End))
	}
	return sum
}
