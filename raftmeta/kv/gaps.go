package kv

import (
	"bytes"
	"slices"

	"github.com/cockroachdb/pebble/v2"
)

const (
	// minGapSteps is how many deleted rows a scan must have passed for the gap to be remembered.
	minGapSteps = 256
	maxGaps     = 16
)

// gap is a range [lo, hi) of keys in which Pebble has only deleted rows.
type gap struct{ lo, hi []byte }

// gaps lets scans skip deleted rows, which Pebble steps over one by one until it compacts them. A
// queue is consumed from its start, so each batch would otherwise pass all earlier ones, and
// deleting a large file would take quadratic time.
//
// The list is immutable, so that a view can keep the one that describes its snapshot. The most
// recently found gap is last.
type gaps []gap

// skip returns where a scan of [lo, hi) may start.
func (gs gaps) skip(lo, hi []byte) []byte {
	for _, g := range gs {
		if bytes.Compare(g.lo, lo) <= 0 && bytes.Compare(lo, g.hi) < 0 {
			if hi != nil && bytes.Compare(hi, g.hi) <= 0 {
				return hi
			}
			return g.hi
		}
	}
	return lo
}

// with returns the list with another gap, which absorbs those that it touches.
func (gs gaps) with(add gap) gaps {
	out := make(gaps, 0, len(gs)+1)
	for _, g := range gs {
		if bytes.Compare(g.hi, add.lo) < 0 || bytes.Compare(add.hi, g.lo) < 0 {
			out = append(out, g)
			continue
		}
		if bytes.Compare(g.lo, add.lo) < 0 {
			add.lo = g.lo
		}
		if bytes.Compare(g.hi, add.hi) > 0 {
			add.hi = g.hi
		}
	}
	return append(out[max(0, len(out)+1-maxGaps):], add)
}

// after returns the list as it is once the cells, which are sorted, have been written.
func (gs gaps) after(cells []*cell) gaps {
	out, shared := gs, true
	for i, g := range gs {
		inside := cells[countBelow(cells, g.lo):countBelow(cells, g.hi)]
		first := slices.IndexFunc(inside, func(c *cell) bool { return c.val != nil })
		if first < 0 {
			continue
		}
		if shared {
			out, shared = slices.Clone(gs), false
		}
		out[i].hi = []byte(inside[first].key)
	}
	return out
}

// seekFirst moves an iterator over [lo, hi) to its first row, and remembers the gap before that if
// it is long. The iterator sees the given number of writes to Pebble.
func (s *pebbleStore) seekFirst(it *pebble.Iterator, lo, hi []byte, settles uint64) {
	if it.First() {
		hi = it.Key()
	}
	if hi == nil || it.Error() != nil || it.Stats().ForwardStepCount[pebble.InternalIterCall] < minGapSteps {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.recent.settles == settles { // Otherwise a row may have been written into the gap since.
		s.gaps = s.gaps.with(gap{bytes.Clone(lo), bytes.Clone(hi)})
	}
}
