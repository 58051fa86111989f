package txn

import (
	"bytes"
	"slices"
)

// Bounds of an overlay.
const (
	// searchUpTo is the number of rows that are searched one by one; more have an index.
	searchUpTo = 16
	// reset keeps memory up to these sizes, which only commands with many extents exceed.
	keepRows  = 2048
	keepBytes = 2 << 20
)

// overlay holds uncommitted rows. Its zero value is empty. Most commands write about a dozen rows,
// so it is a list that is sorted on demand. The next command reuses its memory.
type overlay struct {
	rows   []row          // in the order of their first write
	index  map[string]int // into rows, if there are more than searchUpTo
	order  []int          // indexes into rows; order[:sorted] is in key order
	sorted int
	added  []int // scratch memory of inOrder
	mem    []byte
}

type row struct{ key, val []byte } // nil value: deleted

// reset empties the overlay, and invalidates the values that get has returned.
func (o *overlay) reset() {
	if cap(o.rows) > keepRows || cap(o.mem) > keepBytes {
		*o = overlay{}
		return
	}
	clear(o.index)
	o.rows, o.order, o.sorted, o.mem = o.rows[:0], o.order[:0], 0, o.mem[:0]
}

// find returns the index of a key in rows, or -1.
func (o *overlay) find(key []byte) int {
	if len(o.rows) > searchUpTo {
		if i, ok := o.index[string(key)]; ok {
			return i
		}
		return -1
	}
	for i := range o.rows {
		if bytes.Equal(o.rows[i].key, key) {
			return i
		}
	}
	return -1
}

// get returns the value of a key, which is nil for a deletion.
func (o *overlay) get(key []byte) (val []byte, ok bool) {
	if i := o.find(key); i >= 0 {
		return o.rows[i].val, true
	}
	return nil, false
}

// put records a write; a nil value is a deletion.
func (o *overlay) put(key, val []byte) {
	var kept []byte // a copy, so that val stays on the caller's stack
	if val != nil {
		kept = o.keep(val)
	}
	if i := o.find(key); i >= 0 {
		o.rows[i].val = kept
		return
	}
	o.order = append(o.order, len(o.rows))
	o.rows = append(o.rows, row{o.keep(key), kept})
	if len(o.rows) <= searchUpTo {
		return
	}
	if o.index == nil {
		o.index = map[string]int{}
	}
	for i := len(o.index); i < len(o.rows); i++ {
		o.index[string(o.rows[i].key)] = i
	}
}

// keep copies b into the overlay's memory.
func (o *overlay) keep(b []byte) []byte {
	at := len(o.mem)
	o.mem = append(o.mem, b...)
	return o.mem[at:len(o.mem):len(o.mem)]
}

// inOrder returns the indexes of all rows in key order. A command may scan after each of thousands
// of writes, so only the new rows are sorted, and then merged into the others from the back.
func (o *overlay) inOrder() []int {
	cmp := func(a, b int) int { return bytes.Compare(o.rows[a].key, o.rows[b].key) }
	o.added = append(o.added[:0], o.order[o.sorted:]...)
	slices.SortFunc(o.added, cmp)
	end := o.sorted
	for i, row := range slices.Backward(o.added) {
		at, _ := slices.BinarySearchFunc(o.order[:end], row, cmp)
		copy(o.order[at+i+1:], o.order[at:end])
		o.order[at+i], end = row, at
	}
	o.sorted = len(o.order)
	return o.order
}

// between returns the indexes of the rows in [lo, hi) in key order. They are valid until the next
// put.
func (o *overlay) between(lo, hi []byte) []int {
	if len(o.rows) == 0 {
		return nil
	}
	all := o.inOrder()
	cmp := func(i int, key []byte) int { return bytes.Compare(o.rows[i].key, key) }
	from, _ := slices.BinarySearchFunc(all, lo, cmp)
	to, _ := slices.BinarySearchFunc(all, hi, cmp)
	return all[from:max(from, to)]
}

// each calls fn for all rows in key order.
func (o *overlay) each(fn func(key, val []byte) error) error {
	for _, i := range o.inOrder() {
		if err := fn(o.rows[i].key, o.rows[i].val); err != nil {
			return err
		}
	}
	return nil
}
