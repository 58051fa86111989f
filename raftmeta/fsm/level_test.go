package fsm_test

import (
	"errors"
	"testing"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/raftmeta/fsm"
	"github.com/claudefs/claudefs/raftmeta/kv"
)

func TestSetLevel(t *testing.T) {
	b := kv.NewMem().NewBatch()
	if err := fsm.Bootstrap(b, "test", 0); err != nil {
		t.Fatal(err)
	}
	var machine fsm.Machine
	set := func(index uint64, level cfs.Level) (*cfs.Reply, error) {
		return machine.Apply(b, index, 0, &cfs.Command{Ops: []cfs.Op{{Kind: cfs.OpSetLevel, Level: level}}})
	}
	for i, step := range []struct {
		set, level cfs.Level
		kind       cfs.Kind
		mapVersion uint64
	}{
		{0, cfs.LevelBase, cfs.Invalid, 0},
		{cfs.MaxLevel, cfs.MaxLevel, cfs.KindOK, 2},
		{cfs.MaxLevel, cfs.MaxLevel, cfs.KindOK, 2},
		{cfs.LevelBase, cfs.MaxLevel, cfs.Invalid, 2},
	} {
		reply, err := set(uint64(i+1), step.set)
		if err != nil {
			t.Fatal(err)
		}
		m, err := fsm.ReadMap(b)
		if err != nil || reply.Kind != step.kind || m.Level != step.level || m.Version != step.mapVersion {
			t.Fatalf("step %+v: got %s, map %+v, error %v", step, reply.Kind.Name(), m, err)
		}
	}
	if report, err := fsm.Check(b); err != nil || report.Faults != 0 {
		t.Errorf("check: %+v, %v", report, err)
	}
	if _, err := set(5, cfs.MaxLevel+1); !errors.Is(err, cfs.Unsupported) {
		t.Errorf("an unsupported level returned %v, want an error that halts the replica", err)
	}
}
