package fsm

import (
	"testing"

	"github.com/claudefs/claudefs/cfs"
)

func TestSparseRowsNeedDeadBytesAndAPin(t *testing.T) {
	const size = 1 << 20
	snapshot, backup := cfs.Op{Kind: cfs.OpCreateSnapshot, Ino: cfs.RootIno, Name: "s"}, cfs.Op{Kind: cfs.OpSetBackup}
	for name, c := range map[string]struct {
		pin         cfs.Op
		live, later uint64 // the size of the file before and after the pin
		want        uint64
	}{
		"no pin":                    {cfs.Op{Kind: cfs.OpReap}, size / 4, size / 4, 0},
		"snapshot":                  {snapshot, size * 2 / 3, size * 2 / 3, size * 2 / 3},
		"snapshot has all":          {snapshot, size, size / 4, 0},
		"only the snapshot has any": {snapshot, size / 4, 0, size / 4},
		"backup, small gain":        {backup, size * 2 / 3, size * 2 / 3, 0},
		"backup, large gain":        {backup, size / 4, size / 4, size / 4},
	} {
		h, s := newVolumesHarness(t)
		h.do(0, cfs.Op{Kind: cfs.OpSetLevel, Level: cfs.LevelTenants})
		file := h.create(s, "f")
		h.writeStripe(s, file, 0, size)
		truncate := func(to uint64) {
			h.do(s, cfs.Op{Kind: cfs.OpSetAttr, Ino: file, Mask: cfs.SetSize, Attr: cfs.Attr{Size: to}})
		}
		truncate(c.live)
		h.do(0, c.pin)
		truncate(c.later)
		got := uint64(0)
		for _, row := range h.read(&cfs.Query{Kind: cfs.QueryRelocations, Sparse: true}).SparseRows {
			got += row.Extent.Len
		}
		if plain := h.read(&cfs.Query{Kind: cfs.QueryRelocations}); got != c.want || len(plain.Rows)+len(plain.SparseRows) > 0 {
			t.Errorf("%s: listed %d bytes, want %d; without the flag: %+v", name, got, c.want, plain)
		}
	}
}
