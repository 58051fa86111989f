package fsm

import (
	"testing"

	"github.com/claudefs/claudefs/cfs"
)

// Replicas of an older build ignore the times, so this one must too until the level has risen.
func TestCreateWithTimes(t *testing.T) {
	const now = 5000
	for level, want := range map[cfs.Level][2]int64{cfs.LevelGateways: {now, now}, cfs.LevelObjects: {1, 2}} {
		kv, index := newMemKV(), uint64(0)
		if err := Bootstrap(kv, "test", 0); err != nil {
			t.Fatal(err)
		}
		var m Machine
		apply := func(c cfs.Command) cfs.Result {
			index++
			r, err := m.Apply(kv, index, now, &c)
			if err != nil || r.Kind != cfs.KindOK {
				t.Fatal(r, err)
			}
			return r.Results[0]
		}
		apply(cfs.Command{Ops: []cfs.Op{{Kind: cfs.OpSetLevel, Level: level}}})
		session := apply(cfs.Command{Ops: []cfs.Op{{Kind: cfs.OpOpenSession}}}).Session
		a := apply(cfs.Command{Session: session, Seq: 1, Ops: []cfs.Op{{
			Kind: cfs.OpCreate, Dir: cfs.RootIno, Name: "f", Mask: cfs.SetAtime | cfs.SetMtime,
			Attr: cfs.Attr{Mode: cfs.ModeRegular, AtimeNS: 1, MtimeNS: 2},
		}}}).Attr
		if got := [2]int64{a.AtimeNS, a.MtimeNS}; got != want {
			t.Errorf("level %d: times = %v, want %v", level, got, want)
		}
	}
}
