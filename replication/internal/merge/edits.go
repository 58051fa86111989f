package merge

import (
	"cmp"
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

// ApplyEdit returns the whole content that results from an edit of a file with the given extents,
// which are in order.
func ApplyEdit(stored []cfs.Extent, c *repl.Content) *repl.Content {
	sum := netEdit([]edit{{Content: *c}, {Content: repl.Content{Version: c.Version, Cut: repl.NoCut, Size: c.Size}}}).Content
	var writes, allocations []cfs.Extent
	for _, x := range sum.Extents {
		if x.Kind == cfs.ExtentUnwritten {
			allocations = append(allocations, x)
		} else {
			writes = append(writes, x)
		}
	}
	var kept []cfs.Extent
	for _, x := range stored {
		if x.Off < c.Cut {
			kept = append(kept, x.Slice(x.Off, min(x.End(), c.Cut)))
		}
	}
	written := slices.DeleteFunc(overlay(writes, kept), func(x cfs.Extent) bool { return x.Kind == cfs.ExtentHole })
	sum.Whole, sum.Cut, sum.Extents = true, 0, overlay(written, allocations)
	return &sum
}

// overlay returns the upper extents and the parts of the lower ones that they leave uncovered. All
// three lists are in order.
func overlay(upper, lower []cfs.Extent) []cfs.Extent {
	var covered spans.Map[bool]
	for _, x := range upper {
		covered.Set(x.Off, x.End(), true)
	}
	all := slices.Clone(upper)
	for _, x := range lower {
		for s := range covered.Cover(x.Off, x.End()) {
			if !s.Value {
				all = append(all, x.Slice(s.Off, s.End))
			}
		}
	}
	slices.SortFunc(all, func(x, y cfs.Extent) int { return cmp.Compare(x.Off, y.Off) })
	return all
}
