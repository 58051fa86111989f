package txn

import (
	"encoding/binary"

	"github.com/claudefs/claudefs/internal/invariants"
	"github.com/claudefs/claudefs/internal/repl"
	"github.com/claudefs/claudefs/raftmeta/fsm/internal/schema"
)

// KV is the state while entries are applied: a batch that reads its own writes.
type KV interface {
	Reader
	Set(key, val []byte) error
	Delete(key []byte) error
}

// Writer buffers the writes of one command.
type Writer struct {
	Index uint64 // of the log entry
	Now   int64  // the time of the current operation, in ns

	view       *View
	rec        schema.Encoder
	mapChanges int
}

// Begin starts a transaction on r that v reads. It reuses the memory of the previous one.
func (w *Writer) Begin(v *View, r Reader, index uint64) {
	v.kv, v.err = r, nil
	w.view, w.Index, w.Now = v, index, 0
	w.Rollback()
}

// Rollback discards the writes so far.
func (w *Writer) Rollback() {
	w.view.over.reset()
	w.mapChanges = 0
}

// Put copies a row of a table that snapshots do not preserve. A nil value deletes the row.
func (w *Writer) Put(key, val []byte) {
	invariants.Check(!schema.Preserved(key[0]), "a row of table %c bypasses snapshots", key[0])
	w.PutPreserved(key, val)
}

// PutPreserved is like Put for any table. The caller must have saved the before-image.
func (w *Writer) PutPreserved(key, val []byte) {
	w.view.countRow()
	w.view.over.put(key, val)
}

// Delete is Put with a nil value.
func (w *Writer) Delete(key []byte) { w.Put(key, nil) }

// MapChanges returns the number of calls to ChangeMap.
func (w *Writer) MapChanges() int { return w.mapChanges }

// Encode begins a record that is valid until the next one.
func (w *Writer) Encode() *schema.Encoder { return w.rec.Reset() }

// PutMessage stores a row whose value is a message of package repl.
func (w *Writer) PutMessage(key []byte, m repl.Message) { w.Put(key, w.Encode().Message(m)) }

// SetCounter stores a counter.
func (w *Writer) SetCounter(name string, v uint64) {
	var b [8]byte
	binary.LittleEndian.PutUint64(b[:], v)
	w.Put(schema.CounterKey(name), b[:])
}

// AddCounter changes a counter by delta, which may be the two's complement of a decrease.
func (w *Writer) AddCounter(name string, delta uint64) uint64 {
	v := w.view.Counter(name) + delta
	w.SetCounter(name, v)
	return v
}

// RaiseCounter increases a counter to at least a value.
func (w *Writer) RaiseCounter(name string, least uint64) {
	if w.view.Counter(name) < least {
		w.SetCounter(name, least)
	}
}

// SetFlag sets a counter to 1, or deletes it.
func (w *Writer) SetFlag(name string, on bool) {
	if on {
		w.SetCounter(name, 1)
	} else {
		w.Delete(schema.CounterKey(name))
	}
}

// ChangeMap gives the cluster map a new version.
func (w *Writer) ChangeMap() {
	w.SetCounter(schema.MapVersion, w.Index)
	w.mapChanges++
}

// Commit writes the rows to kv in key order. If the view has failed, it writes nothing.
func (w *Writer) Commit(kv KV) error {
	if w.view.err != nil {
		return w.view.err
	}
	return w.view.over.each(func(k, v []byte) error {
		w.view.countRow()
		if v == nil {
			return kv.Delete(k)
		}
		return kv.Set(k, v)
	})
}
