package kv

import (
	"slices"
	"strings"
)

// maxUnsorted bounds the cells of a batch that a scan has to examine one by one.
const maxUnsorted = 256

// row is the value of a cell when a scan began. A nil val is a deletion.
type row struct {
	key string
	val []byte
}

// Scan merges Pebble's rows with the cells that Pebble does not have yet. It does not write them to
// Pebble first, because most are counters that the next command overwrites.
func (b *pebbleBatch) Scan(lo, hi []byte, fn func(k, v []byte) (bool, error)) error {
	b.scans++
	defer func() { b.scans-- }()
	newer := b.unwritten(lo, hi)
	more := true
	emit := func() (err error) {
		r := newer[0]
		if newer = newer[1:]; r.val != nil {
			more, err = fn([]byte(r.key), r.val)
		}
		return err
	}
	err := b.scan(b.s.db, lo, hi, func(k, v []byte) (_ bool, err error) {
		for len(newer) > 0 && newer[0].key <= string(k) {
			replaces := newer[0].key == string(k)
			if err := emit(); err != nil || !more || replaces {
				return more, err
			}
		}
		more, err = fn(k, v)
		return more, err
	})
	for err == nil && more && len(newer) > 0 {
		err = emit()
	}
	return err
}

// unwritten returns the cells in [lo, hi) that are pending or that b has written, in key order.
func (b *pebbleBatch) unwritten(lo, hi []byte) []row {
	if len(b.own)-b.sorted > maxUnsorted {
		b.sortOwn()
	}
	within := func(c *cell) bool { return c.key >= string(lo) && (hi == nil || c.key < string(hi)) }
	var found []row
	first, _ := slices.BinarySearchFunc(b.own[:b.sorted], string(lo), func(c *cell, key string) int {
		return strings.Compare(c.key, key)
	})
	for i := first; i < b.sorted && within(b.own[i]); i++ {
		found = append(found, row{b.own[i].key, b.own[i].next})
	}
	for _, c := range b.own[b.sorted:] {
		if within(c) {
			found = append(found, row{c.key, c.next})
		}
	}
	b.s.mu.Lock()
	for _, c := range b.s.recent.pending {
		if !c.written && within(c) {
			found = append(found, row{c.key, c.val})
		}
	}
	b.s.mu.Unlock()
	slices.SortFunc(found, func(a, b row) int { return strings.Compare(a.key, b.key) })
	return found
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
