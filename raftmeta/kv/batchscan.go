package kv

import (
	"slices"
	"sort"
	"strings"

	"github.com/cockroachdb/pebble/v2"
)

// maxUnsorted bounds the cells of a batch that a scan has to examine one by one.
const maxUnsorted = 256

// row is the value of a cell when a scan began. A nil val is a deletion.
type row struct {
	key string
	val []byte
}

// unwritten iterates over the cells of a range that Pebble does not have yet. It does not copy the
// batch's sorted cells, because most scans stop after a few rows of a range that may hold most of a
// large batch.
type unwritten struct {
	cells []*cell // of the batch, in key order; valid until the batch is written to
	rows  []row   // the others, in key order

	settles uint64 // recent.settles at that time
	gaps    gaps   // at that time
}

// next returns the next row. The result is false at the end.
func (u *unwritten) next() (r row, ok bool) {
	switch {
	case len(u.cells) > 0 && (len(u.rows) == 0 || u.cells[0].key < u.rows[0].key):
		r, u.cells = row{u.cells[0].key, u.cells[0].next}, u.cells[1:]
	case len(u.rows) > 0:
		r, u.rows = u.rows[0], u.rows[1:]
	default:
		return row{}, false
	}
	return r, true
}

// spareIterator keeps the iterator of the last scan, because opening an iterator costs more than
// moving one. A write scans once for each extent, and a listing once or more for each file.
type spareIterator struct {
	it      *pebble.Iterator
	settles uint64 // it sees the writes to Pebble up to this one
}

// take returns an iterator over [lo, hi) that sees that many writes.
func (s *spareIterator) take(db pebble.Reader, settles uint64, lo, hi []byte) (*pebble.Iterator, error) {
	it := s.it
	if it == nil || s.settles != settles || it.Error() != nil {
		return db.NewIter(&pebble.IterOptions{LowerBound: lo, UpperBound: hi})
	}
	s.it = nil
	it.SetBounds(lo, hi)
	it.ResetStats()
	return it, nil
}

func (s *spareIterator) replace(it *pebble.Iterator, settles uint64) {
	if s.it != nil {
		_ = s.it.Close() // Its scan has returned any error.
	}
	s.it, s.settles = it, settles
}

// detachScans copies the remaining cells of the scans in progress, so that they do not see a write.
func (b *pebbleBatch) detachScans() {
	for i := range b.scans {
		u := &b.scans[i]
		if len(u.cells) == 0 {
			continue
		}
		rows := make([]row, 0, len(u.cells)+len(u.rows))
		for r, ok := u.next(); ok; r, ok = u.next() {
			rows = append(rows, r)
		}
		u.rows = rows
	}
}

// Scan merges Pebble's rows with the cells that Pebble does not have yet. It does not write them to
// Pebble first, because most are counters that the next command overwrites.
func (b *pebbleBatch) Scan(lo, hi []byte, fn func(k, v []byte) (bool, error)) error {
	depth := len(b.scans)
	b.scans = append(b.scans, b.unwritten(lo, hi))
	defer func() { b.scans = b.scans[:depth] }()
	lo = b.scans[depth].gaps.skip(lo, hi)
	it, err := b.spare.take(b.s.db, b.scans[depth].settles, lo, hi)
	if err != nil {
		return wrap("scan state", b.dir, err)
	}
	defer b.spare.replace(it, b.scans[depth].settles)
	b.s.seekFirst(it, lo, hi, b.scans[depth].settles)
	head, hasHead := b.scans[depth].next()
	more := true
	emit := func() (err error) {
		r := head
		if head, hasHead = b.scans[depth].next(); r.val != nil {
			more, err = fn([]byte(r.key), r.val)
		}
		return err
	}
	err = b.scan(it, func(k, v []byte) (_ bool, err error) {
		for hasHead && head.key <= string(k) {
			replaces := head.key == string(k)
			if err := emit(); err != nil || !more || replaces {
				return more, err
			}
		}
		more, err = fn(k, v)
		return more, err
	})
	for err == nil && more && hasHead {
		err = emit()
	}
	return err
}

// unwritten returns the cells in [lo, hi) that are pending or that b has written.
func (b *pebbleBatch) unwritten(lo, hi []byte) unwritten {
	if len(b.own)-b.sorted > maxUnsorted {
		b.sortOwn()
	}
	u := unwritten{cells: b.own[:b.sorted]}
	u.cells = u.cells[countBelow(u.cells, lo):]
	if hi != nil {
		u.cells = u.cells[:countBelow(u.cells, hi)]
	}
	within := func(c *cell) bool { return c.key >= string(lo) && (hi == nil || c.key < string(hi)) }
	for _, c := range b.own[b.sorted:] {
		if within(c) {
			u.rows = append(u.rows, row{c.key, c.next})
		}
	}
	b.s.mu.Lock()
	u.settles, u.gaps = b.s.recent.settles, b.s.gaps
	for _, c := range b.s.recent.pending {
		if !c.written && within(c) {
			u.rows = append(u.rows, row{c.key, c.val})
		}
	}
	b.s.mu.Unlock()
	slices.SortFunc(u.rows, func(a, b row) int { return strings.Compare(a.key, b.key) })
	return u
}

// countBelow returns the number of sorted cells whose keys are less than key.
func countBelow(cells []*cell, key []byte) int {
	return sort.Search(len(cells), func(i int) bool { return cells[i].key >= string(key) })
}

// sortOwn sorts the cells that were added since the last call, and merges them into the others.
func (b *pebbleBatch) sortOwn() {
	added := slices.SortedFunc(slices.Values(b.own[b.sorted:]), byKey)
	end := b.sorted
	for i := len(added) - 1; i >= 0; i-- {
		at, _ := slices.BinarySearchFunc(b.own[:end], added[i], byKey)
		copy(b.own[at+i+1:], b.own[at:end])
		b.own[at+i], end = added[i], at
	}
	b.sorted = len(b.own)
}

func byKey(a, b *cell) int { return strings.Compare(a.key, b.key) }
