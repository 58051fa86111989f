package admission

import (
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/wire"
	"github.com/claudefs/claudefs/wire/wirepb"
)

func encode(tb testing.TB, ops ...cfs.Op) []byte {
	body, err := proto.Marshal(wire.CommandToPB(&cfs.Command{Session: 7, Seq: 9, Ops: ops}))
	if err != nil {
		tb.Fatal(err)
	}
	return body
}

func TestDescribeClassifies(t *testing.T) {
	atime, surrender := cfs.Op{Kind: cfs.OpSetAttr, Mask: cfs.SetRelatime}, cfs.Op{Kind: cfs.OpSurrender}
	for want, commands := range map[Class][][]cfs.Op{
		Urgent:     {{}, {surrender, {Kind: cfs.OpLock, Flags: cfs.LockReturn}}},
		Background: {{atime, atime}},
		Normal:     {{{Kind: cfs.OpLock}}, {{Kind: cfs.OpSetAttr, Mask: cfs.SetMode}}, {surrender, {Kind: cfs.OpCreate}, surrender}, {atime, surrender}},
	} {
		for i, ops := range commands {
			body := encode(t, ops...)
			var got Request
			if allocs := testing.AllocsPerRun(10, func() { got = Describe(body, "") }); got.Class != want || allocs > 0 {
				t.Errorf("command %d of class %d has class %d, and takes %v allocations", i, want, got.Class, allocs)
			}
		}
	}
}

// FuzzDescribe checks that no encoding gets a command past the queue for less than it contains.
func FuzzDescribe(f *testing.F) {
	f.Add(encode(f, cfs.Op{Kind: cfs.OpSwap, Extents: make([]cfs.Extent, 2), Expect: make([]cfs.Extent, 3)}, cfs.Op{}))
	f.Fuzz(func(t *testing.T, body []byte) {
		got := Describe(body, "")
		var m wirepb.Command
		if proto.Unmarshal(body, &m) != nil {
			return
		}
		rows := commandRows
		for _, op := range m.Ops {
			rows += opRows + extentRows*(len(op.Extents)+len(op.Expect))
		}
		if uint64(got.Flow.Session) != m.Session || got.Seq != m.Seq || got.Rows < rows {
			t.Errorf("%+v describes %v", got, &m)
		}
	})
}
