package kv

import (
	"slices"
	"sort"
	"strings"
)

// maxShortRun bounds the cells that a batch's new cell moves when it is put in order.
const maxShortRun = 256

// ownCells is the cells that a batch has written: a long sorted run, a short sorted run, and the
// cells added since the last scan.
//
// A command may scan once after each write. Inserting into a single run would then move half of the
// batch each time, so new cells gather in the short run first.
type ownCells struct {
	cells    []*cell
	longEnd  int
	shortEnd int
}

// within returns the cells in [lo, hi). It moves cells only if some were added since the last call.
func (o *ownCells) within(lo, hi []byte) ownRange {
	mergeTail(o.cells[o.longEnd:], o.shortEnd-o.longEnd)
	o.shortEnd = len(o.cells)
	if o.shortEnd-o.longEnd > maxShortRun {
		mergeTail(o.cells, o.longEnd)
		o.longEnd = o.shortEnd
	}
	return ownRange{cellsWithin(o.cells[:o.longEnd], lo, hi), cellsWithin(o.cells[o.longEnd:], lo, hi)}
}

// reset keeps the memory, not the cells.
func (o *ownCells) reset() {
	clear(o.cells)
	*o = ownCells{cells: o.cells[:0]}
}

// ownRange iterates over parts of the two runs of ownCells, in key order.
type ownRange struct{ long, short []*cell }

// first returns the run with the lowest key. It is empty at the end.
func (r *ownRange) first() *[]*cell {
	switch {
	case len(r.short) == 0:
		return &r.long
	case len(r.long) == 0 || r.short[0].key < r.long[0].key:
		return &r.short
	}
	return &r.long
}

func (r *ownRange) peek() (row, bool) {
	run := *r.first()
	if len(run) == 0 {
		return row{}, false
	}
	return row{run[0].key, run[0].next}, true
}

func (r *ownRange) pop() {
	run := r.first()
	*run = (*run)[1:]
}

// mergeTail sorts cells, of which the first n are in order already. It writes nothing if n is all.
func mergeTail(cells []*cell, n int) {
	slices.SortFunc(cells[n:], byKey)
	if n == 0 {
		return
	}
	var few [32]*cell // An ordinary command does not allocate.
	added := append(few[:0], cells[n:]...)
	for i := len(added) - 1; i >= 0; i-- {
		at, _ := slices.BinarySearchFunc(cells[:n], added[i], byKey)
		copy(cells[at+i+1:], cells[at:n])
		cells[at+i] = added[i]
		n = at
	}
}

// cellsWithin returns the sorted cells whose keys are in [lo, hi). A nil hi is no bound.
func cellsWithin(cells []*cell, lo, hi []byte) []*cell {
	cells = cells[countBelow(cells, lo):]
	if hi != nil {
		cells = cells[:countBelow(cells, hi)]
	}
	return cells
}

// countBelow returns the number of sorted cells whose keys are less than key.
func countBelow(cells []*cell, key []byte) int {
	return sort.Search(len(cells), func(i int) bool { return cells[i].key >= string(key) })
}

func byKey(a, b *cell) int { return strings.Compare(a.key, b.key) }
