package fsm

import (
	"reflect"
	"testing"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/raftmeta/fsm/internal/schema"
)

func TestSuspensionRecord(t *testing.T) {
	h := newHarness(t)
	h.do(0, cfs.Op{Kind: cfs.OpSetLevel, Level: cfs.LevelSuspension})
	s := h.open("x")
	want := &Suspension{Written: []cfs.Ino{h.create(s, "f")}, Complete: true}
	record := want.Encode()
	h.do(0, cfs.Op{Kind: cfs.OpSuspendSession, Sess: s, Value: record})
	h.wantSound()
	if got, err := ReadSuspension(h.kv, s); err != nil || !reflect.DeepEqual(got, want) {
		t.Errorf("read %+v, %v; want %+v", got, err, want)
	}
	for name, row := range map[string]pair{
		"truncated": {schema.SuspensionKey(s), record[:len(record)-1]},
		"orphaned":  {schema.SuspensionKey(s + 1), record},
	} {
		kv := h.kv.clone()
		kv.tree.Set(row)
		if r, err := Check(kv); err != nil || r.Faults == 0 {
			t.Errorf("check of a %s record: %+v, %v", name, r, err)
		}
	}
	h.do(0, cfs.Op{Kind: cfs.OpExpireSession, Sess: s})
	if n := h.rowCount(schema.PrefixSuspension); n != 0 {
		t.Errorf("%d records outlived the session", n)
	}
}
