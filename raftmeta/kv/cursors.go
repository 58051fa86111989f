package kv

import (
	"github.com/cockroachdb/pebble/v2"
)

const (
	// getsBeforeCursors is the number of reads after which a reader opens cursors. Opening one costs
	// more than a single read.
	getsBeforeCursors = 8
	// maxCursors bounds the tables that have a cursor. A removal reads three.
	maxCursors = 6
)

// cursors serve the point reads of one view or batch. Pebble's Get searches every level from its
// top, whereas an iterator that stays open finds a neighbouring row in the blocks that it has
// loaded. Each table, which is a key's first byte, has its own, so that it stays near its position.
//
// A cursor sees the store as it was when the cursor was opened.
type cursors struct {
	gets   int
	open   int
	tables [maxCursors]byte
	iters  [maxCursors]*pebble.Iterator
}

// get reads a key from r, which must be the same in all calls until the cursors are closed.
func (g *getter) get(r pebble.Reader, key []byte) ([]byte, bool, error) {
	it, err := g.cursors.cursor(r, key)
	if err != nil {
		return nil, false, wrap("read state", g.dir, err)
	}
	if it == nil {
		return g.take(r.Get(key))
	}
	if !it.SeekPrefixGE(key) { // The store's comparer takes the whole key as its prefix.
		return nil, false, wrap("read state", g.dir, it.Error())
	}
	val, err := it.ValueAndErr()
	if err != nil {
		return nil, false, wrap("read state", g.dir, err)
	}
	g.buf = append(g.buf[:0], val...)
	return g.buf, true, nil
}

// cursor returns the iterator for a key, or nil if the key is to be read without one.
func (c *cursors) cursor(r pebble.Reader, key []byte) (*pebble.Iterator, error) {
	c.gets++
	if c.gets <= getsBeforeCursors || len(key) == 0 {
		return nil, nil
	}
	for i, table := range c.tables[:c.open] {
		if table == key[0] {
			return c.iters[i], nil
		}
	}
	if c.open == maxCursors {
		return nil, nil
	}
	it, err := r.NewIter(nil)
	if err != nil {
		return nil, err
	}
	c.tables[c.open], c.iters[c.open] = key[0], it
	c.open++
	return it, nil
}

func (c *cursors) close() {
	for _, it := range c.iters[:c.open] {
		_ = it.Close() // It repeats the error of its last read, which get has returned.
	}
	*c = cursors{}
}
