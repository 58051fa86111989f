package config

import (
	"testing"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/raftmeta/fsm/internal/schema"
	"github.com/claudefs/claudefs/raftmeta/fsm/internal/txn"
	"github.com/claudefs/claudefs/raftmeta/fsm/internal/txn/txntest"
)

// TestSlotMovesOnlyByBackfill follows one group from its creation to the removal of a node.
func TestSlotMovesOnlyByBackfill(t *testing.T) {
	ed := Editor{Reader{new(txn.View)}, new(txn.Writer)}
	ed.Begin(ed.View, txntest.KV{}, 0)
	ed.SetCounter(schema.NextPG, 1)
	apply := func(want cfs.Kind, op cfs.Op) {
		t.Helper()
		ed.Index++
		if got := ed.Apply(&op); got != want || ed.Err() != nil {
			t.Fatalf("%v: %v, %v; want %v", op.Kind, got, ed.Err(), want)
		}
	}
	var dev [5]cfs.DeviceID
	for id := cfs.NodeID(1); id <= 4; id++ {
		dev[id] = cfs.MakeDeviceID(id, 0)
		apply(cfs.KindOK, cfs.Op{Kind: cfs.OpSetNode, Node: cfs.Node{ID: id, State: cfs.StateUp}})
		apply(cfs.KindOK, cfs.Op{Kind: cfs.OpSetDevice, Device: cfs.Device{ID: dev[id], State: cfs.StateUp}})
	}
	plan := func(id cfs.PGID, last cfs.Slot) cfs.Op {
		g := cfs.PG{ID: id, Geometry: cfs.Geo1p2, Slots: []cfs.Slot{{Device: dev[1]}, {Device: dev[2]}, last}}
		return cfs.Op{Kind: cfs.OpSetGroups, MapVersion: ed.Map().Version, Groups: []cfs.PG{g}}
	}
	create, remove := plan(0, cfs.Slot{Device: dev[3]}), cfs.Op{Kind: cfs.OpRemoveNode, Node: cfs.Node{ID: 3}}
	apply(cfs.KindOK, create)
	apply(cfs.Conflict, create) // It was planned from an older map.
	apply(cfs.Invalid, plan(1, cfs.Slot{Device: dev[4]}))
	apply(cfs.KindOK, plan(1, cfs.Slot{Device: dev[4], Filling: true, Source: dev[3]}))
	apply(cfs.Conflict, remove)
	apply(cfs.KindOK, cfs.Op{Kind: cfs.OpFillDone, Groups: ed.Map().Groups, Device: cfs.Device{ID: dev[4]}})
	apply(cfs.KindOK, remove)
	if m := ed.Map(); len(m.Nodes) != 3 || len(m.Devices) != 3 || m.Groups[0].Epoch != 3 || m.Version != ed.Index {
		t.Errorf("map %+v", m)
	}
}
