package restripe

import (
	"context"
	"sort"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client/internal/session"
)

// swapWindow replaces the extents of w with fresh, which covers its runs. It may need several
// commands. If one ends within a new extent, the next replaces that part with the whole.
func (m *Mover) swapWindow(ctx context.Context, s *session.Session, w *rewrite, fresh []cfs.Extent, epochs []cfs.PGEpoch) error {
	old := make([]cfs.Extent, len(w.old))
	for i := range old {
		old[i] = w.old[i].Digest()
	}
	for len(old) > 0 {
		n, k := swapStep(old, fresh, w.hi)
		upTo := min(old[n-1].End(), w.hi)
		op := cfs.Op{Kind: cfs.OpSwap, Ino: w.ino, Expect: old[:n], Extents: append([]cfs.Extent(nil), fresh[:k]...), Epochs: epochs}
		old, fresh = old[n:], fresh[k:]
		if last := op.Extents[k-1]; last.End() > upTo {
			op.Extents[k-1] = last.Slice(last.Off, upTo)
			old = append([]cfs.Extent{op.Extents[k-1].Digest()}, old...)
			fresh = append([]cfs.Extent{last}, fresh...)
		}
		if err := m.Submit(ctx, s, op); err != nil {
			return err
		}
	}
	return nil
}

// swapStep returns how many of old one command can replace, and how many of fresh start within
// them.
func swapStep(old, fresh []cfs.Extent, hi uint64) (n, m int) {
	for n < len(old) {
		end, meet := min(old[n].End(), hi), m
		for meet < len(fresh) && fresh[meet].Off < end {
			meet++
		}
		if n > 0 && n+1+meet > maxSwapExtents {
			break
		}
		n, m = n+1, meet
	}
	return n, m
}

// maxSwapRetries bounds how often a swap is retried after a writer has changed its window.
const maxSwapRetries = 8

// swapUnchanged commits fresh, which covers the runs of w. If parts of the window have been
// overwritten since it was read, it swaps only the rest. Otherwise a file that is written all the
// time could never be compacted.
func (m *Mover) swapUnchanged(ctx context.Context, s *session.Session, w *rewrite, fresh []cfs.Extent, epochs []cfs.PGEpoch) error {
	err := m.swapWindow(ctx, s, w, fresh, epochs)
	for try := 0; cfs.KindOf(err) == cfs.Conflict && try < maxSwapRetries; try++ {
		rows, hi, _, listErr := m.windowRows(ctx, cfs.Window{Ino: w.ino, Off: w.lo, End: w.hi})
		if listErr != nil {
			return listErr
		}
		rest := &rewrite{ino: w.ino, lo: w.lo, hi: hi}
		for _, x := range rows {
			if isPartOf(&x, w.old) {
				rest.add(x)
			}
		}
		if rest.n == 0 {
			break
		}
		err = m.swapWindow(ctx, s, rest, clip(fresh, rest.runs), epochs)
	}
	return err
}

// isPartOf reports whether x is a slice of one of rows, which are ordered by offset.
func isPartOf(x *cfs.Extent, rows []cfs.Extent) bool {
	i := sort.Search(len(rows), func(i int) bool { return rows[i].End() > x.Off })
	if i == len(rows) || rows[i].Off > x.Off || rows[i].End() < x.End() {
		return false
	}
	part := rows[i].Slice(x.Off, x.End())
	return part.SameBytes(x)
}

// clip returns the parts of extents that lie within runs. Both are ordered by offset.
func clip(extents []cfs.Extent, runs []span) (parts []cfs.Extent) {
	for _, r := range runs {
		for len(extents) > 0 && extents[0].End() <= r.off {
			extents = extents[1:]
		}
		for i := 0; i < len(extents) && extents[i].Off < r.end; i++ {
			parts = append(parts, extents[i].Slice(max(extents[i].Off, r.off), min(extents[i].End(), r.end)))
		}
	}
	return parts
}
