package fsm

import (
	"fmt"
	"testing"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/raftmeta/fsm/internal/schema"
)

func TestMutes(t *testing.T) {
	h, _ := newVolumesHarness(t)
	mute := SetMuteOp(cfs.Mute{Code: "a", UntilNS: 1, Note: "why"})
	h.wantKind(cfs.Invalid, 0, mute)
	h.do(0, cfs.Op{Kind: cfs.OpSetLevel, Level: cfs.LevelMutes})
	h.wantKind(cfs.Invalid, 0, SetMuteOp(cfs.Mute{Code: "A"}))
	h.wantKind(cfs.Invalid, 0, SetMuteOp(cfs.Mute{Code: "a", Note: "\xff"}))
	h.wantKind(cfs.Invalid, 0, cfs.Op{Kind: cfs.OpSetMute, Name: "b", Value: mute.Value})
	for i := range cfs.MaxMutes {
		h.do(0, SetMuteOp(cfs.Mute{Code: fmt.Sprint(i)}))
	}
	h.wantKind(cfs.NoSpace, 0, mute)
	h.do(0, cfs.Op{Kind: cfs.OpSetMute, Name: "0"})
	h.wantKind(cfs.KindOK, 0, mute)
	h.wantSound()
	h.kv.tree.Set(pair{schema.MuteKey("b"), mute.Value})
	if r, err := Check(h.kv); err != nil || r.Faults != 1 {
		t.Errorf("with a mute under the wrong key: %+v, %v", r, err)
	}
}
