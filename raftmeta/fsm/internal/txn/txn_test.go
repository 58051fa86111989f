package txn

import (
	"fmt"
	"testing"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/raftmeta/fsm/internal/schema"
	"github.com/claudefs/claudefs/raftmeta/fsm/internal/txn/txntest"
)

func TestViewSeesUncommittedRows(t *testing.T) {
	kv := txntest.KV{"N1": {1}, "N3": {3}, "N5": {5}}
	var v View
	var w Writer
	w.Begin(&v, kv, 1)
	w.Put([]byte("N0"), []byte{0})
	w.ChangeMap()
	w.Rollback()
	w.Put([]byte("N6"), []byte{6})
	w.Put([]byte("N2"), []byte{2})
	w.Delete([]byte("N3"))
	if got := fmt.Sprintf("%s", v.AllKeys([]byte("N"))); got != "[N1 N2 N5 N6]" || len(kv) != 3 || w.MapChanges() != 0 {
		t.Errorf("the view has %s, the store %v, and the map changed %d times", got, kv, w.MapChanges())
	}
	if err := w.Commit(kv); err != nil || fmt.Sprint(kv) != "map[N1:[1] N2:[2] N5:[5] N6:[6]]" {
		t.Errorf("committed %v, %v", kv, err)
	}
}

func TestCorruptRecordPreventsCommit(t *testing.T) {
	kv := txntest.KV{"N1": {99}}
	var v View
	var w Writer
	w.Begin(&v, kv, 1)
	w.SetCounter(schema.Inodes, 5)
	if _, ok := Load(&v, []byte("N1"), schema.DecodeNode); ok || v.Counter(schema.Inodes) != 0 {
		t.Error("a failed view still finds rows")
	}
	if err := w.Commit(kv); cfs.KindOf(err) != cfs.Corrupt || len(kv) != 1 {
		t.Errorf("committed %v, %v", kv, err)
	}
	if w.Begin(&v, kv, 2); v.Err() != nil {
		t.Errorf("the next transaction starts with %v", v.Err())
	}
}
