package fsm

import (
	"testing"

	"github.com/claudefs/claudefs/cfs"
)

func TestCtimeOfDeferredSetAttr(t *testing.T) {
	const created = 5000
	for _, k := range []struct {
		level    cfs.Level
		at, want int64
	}{
		{cfs.LevelLayouts, 4000, 4000},
		{cfs.LevelDirectories, 4000, created},
		{cfs.LevelDirectories, 6000, 6000},
	} {
		kv := newMemKV()
		if err := Bootstrap(kv, "test", 0); err != nil {
			t.Fatal(err)
		}
		var m Machine
		var index uint64
		apply := func(s cfs.SessionID, op cfs.Op) cfs.Result {
			index++
			r, err := m.Apply(kv, index, created, &cfs.Command{Session: s, Seq: index, Ops: []cfs.Op{op}})
			if err != nil || r.Kind != cfs.KindOK {
				t.Fatal(r, err)
			}
			return r.Results[0]
		}
		apply(0, cfs.Op{Kind: cfs.OpSetLevel, Level: k.level})
		s := apply(0, cfs.Op{Kind: cfs.OpOpenSession}).Session
		file := apply(s, cfs.Op{Kind: cfs.OpCreate, Dir: cfs.RootIno, Name: "f", Lease: true,
			Attr: cfs.Attr{Mode: cfs.ModeRegular}}).Attr
		a := apply(s, cfs.Op{Kind: cfs.OpSetAttr, Ino: file.Ino, Mask: cfs.SetMode, Lease: true, AtNS: k.at}).Attr
		if a.CtimeNS != k.want {
			t.Errorf("level %d, change at %d: ctime %d, want %d", k.level, k.at, a.CtimeNS, k.want)
		}
	}
}
