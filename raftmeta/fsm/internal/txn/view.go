package txn

import (
	"bytes"
	"encoding/binary"
	"math"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/repl"
	"github.com/claudefs/claudefs/raftmeta/fsm/internal/schema"
)

// Reader is the state at one moment. Values are valid until the next call, and those passed to fn
// only during it. Scan visits [lo, hi) in key order until fn returns false; a nil hi has no end.
type Reader interface {
	Get(key []byte) (val []byte, ok bool, err error)
	Scan(lo, hi []byte, fn func(k, v []byte) (more bool, err error)) error
}

// View reads a state, including the uncommitted rows of its Writer if it has one.
type View struct {
	kv   Reader
	over overlay
	key  []byte // a copy of the key passed to kv, so that the caller's stays on the stack
	err  error

	// OnProgress, if set, is called each time that Rows has grown by the given number.
	OnProgress func(rows int)
	rows       int
}

// progressRows is the number of rows between two calls of View.OnProgress.
const progressRows = 64

// Rows returns the number of reads and writes of rows so far. It is a measure of work that differs
// between builds, so no result may depend on it.
func (v *View) Rows() int { return v.rows }

func (v *View) countRow() {
	v.rows++
	if v.rows%progressRows == 0 && v.OnProgress != nil {
		v.OnProgress(progressRows)
	}
}

// NewView returns a View of r.
func NewView(r Reader) View { return View{kv: r} }

// Base returns the state without the uncommitted rows.
func (v *View) Base() Reader { return v.kv }

// Err returns the first failure.
func (v *View) Err() error { return v.err }

// Written yields the uncommitted rows in the order of their first write. A nil value is a deletion.
func (v *View) Written(yield func(key, val []byte) bool) {
	for _, r := range v.over.rows {
		if !yield(r.key, r.val) {
			return
		}
	}
}

// Fail records err, unless the view has already failed.
func (v *View) Fail(err error) {
	if v.err == nil {
		v.err = err
	}
}

// Corrupt fails the view because a row is invalid or missing.
func (v *View) Corrupt(key []byte) { v.Fail(schema.CorruptRecord(key)) }

// Get returns the value of a row. It is valid until the next read.
func (v *View) Get(key []byte) ([]byte, bool) {
	if v.err != nil {
		return nil, false
	}
	v.countRow()
	if val, ok := v.over.get(key); ok {
		return val, val != nil
	}
	v.key = append(v.key[:0], key...)
	val, ok, err := v.kv.Get(v.key)
	if err != nil {
		v.Fail(err)
		return nil, false
	}
	return val, ok
}

// Scan calls fn for the rows in [lo, hi) in key order, until it returns false. The range must lie
// within one table, and fn must not write.
func (v *View) Scan(lo, hi []byte, fn func(k, val []byte) bool) {
	if v.err != nil {
		return
	}
	v.countRow()
	written := v.over.between(lo, hi)
	stopped := false
	emitBelow := func(k []byte) bool { // a nil k has no bound
		for len(written) > 0 && (k == nil || bytes.Compare(v.over.rows[written[0]].key, k) < 0) {
			m := &v.over.rows[written[0]]
			written = written[1:]
			v.countRow()
			if m.val != nil && !fn(m.key, m.val) {
				return false
			}
		}
		return true
	}
	err := v.kv.Scan(lo, hi, func(k, val []byte) (bool, error) {
		v.countRow()
		if !emitBelow(k) {
			stopped = true
			return false, nil
		}
		if len(written) > 0 && bytes.Equal(v.over.rows[written[0]].key, k) {
			val = v.over.rows[written[0]].val
			if written = written[1:]; val == nil {
				return true, nil
			}
		}
		if !fn(k, val) {
			stopped = true
			return false, nil
		}
		return true, nil
	})
	if err != nil {
		v.Fail(err)
		return
	}
	if !stopped {
		emitBelow(nil)
	}
}

// FirstKeys returns up to limit keys in [lo, hi), and reports whether there are no more.
func (v *View) FirstKeys(lo, hi []byte, limit int) (keys [][]byte, all bool) {
	all = true
	v.Scan(lo, hi, func(k, _ []byte) bool {
		if len(keys) == limit {
			all = false
			return false
		}
		keys = append(keys, append([]byte(nil), k...))
		return true
	})
	return keys, all
}

// AnyKey reports whether a row has the prefix.
func (v *View) AnyKey(prefix []byte) bool {
	_, none := v.FirstKeys(prefix, schema.After(prefix), 0)
	return !none
}

// AllKeys returns the keys with a prefix, of which there must be a bounded number.
func (v *View) AllKeys(prefix []byte) [][]byte {
	keys, _ := v.FirstKeys(prefix, schema.After(prefix), math.MaxInt)
	return keys
}

// Count returns the number of rows in [lo, hi).
func (v *View) Count(lo, hi []byte) (n uint64) {
	v.Scan(lo, hi, func(_, _ []byte) bool {
		n++
		return true
	})
	return n
}

// Counter reads a counter; an absent one is 0.
func (v *View) Counter(name string) uint64 {
	val, ok := v.Get(schema.CounterKey(name))
	if !ok {
		return 0
	}
	if len(val) != 8 {
		v.Corrupt(schema.CounterKey(name))
		return 0
	}
	return binary.LittleEndian.Uint64(val)
}

// Level returns the feature level. Behavior that a level introduces must branch on it, so that a
// log replays to the same state under every later build.
func (v *View) Level() cfs.Level { return max(cfs.LevelBase, cfs.Level(v.Counter(schema.Level))) }

// Message fills m from a row, and reports whether there is one.
func (v *View) Message(key []byte, m repl.Message) bool {
	_, ok := Load(v, key, func(val []byte) (struct{}, bool) { return struct{}{}, schema.DecodeMessage(val, m) })
	return ok
}

// Load reads and decodes the record at key; ok is false when there is none.
func Load[T any](v *View, key []byte, decode func([]byte) (T, bool)) (rec T, ok bool) {
	val, ok := v.Get(key)
	if !ok {
		return rec, false
	}
	rec, good := decode(val)
	if !good {
		v.Corrupt(key)
		return rec, false
	}
	return rec, true
}

// Each decodes the rows in [lo, hi), and calls fn with each until it returns false.
func Each[T any](v *View, lo, hi []byte, decode func([]byte) (T, bool), fn func(key []byte, rec T) bool) {
	v.Scan(lo, hi, func(key, val []byte) bool {
		rec, ok := decode(val)
		if !ok {
			v.Corrupt(key)
		}
		return ok && fn(key, rec)
	})
}

// List decodes all rows of a small table.
func List[T any](v *View, prefix byte, decode func([]byte) (T, bool), fn func(T)) {
	Each(v, []byte{prefix}, []byte{prefix + 1}, decode, func(_ []byte, rec T) bool {
		fn(rec)
		return true
	})
}
