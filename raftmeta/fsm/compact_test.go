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

// A stripe that two operations have committed is marked as shared, even if one file has all of it.
func TestDeadBytesOfMarkedStripeWithOneUser(t *testing.T) {
	const tenth = 100 << 10
	for name, c := range map[string]struct {
		otherFile bool
		from      uint64 // the offset in the stripe of the second commit
		listed    bool
	}{
		"one file":             {false, 7 * tenth, true},
		"two files":            {true, 7 * tenth, false},
		"a copy within a file": {false, 0, false},
	} {
		h, s := newVolumesHarness(t)
		h.do(0, cfs.Op{Kind: cfs.OpSetLevel, Level: cfs.LevelTenants})
		first, second := h.create(s, "first"), h.create(s, "second")
		if !c.otherFile {
			second = first
		}
		x, epochs := h.newStripe(s, 0, 10*tenth)
		tail := x.Slice(c.from, c.from+3*tenth)
		tail.Off = 7 * tenth
		for _, file := range []cfs.Ino{first, second} { // Small files have a rule of their own.
			h.do(s, cfs.Op{Kind: cfs.OpSetAttr, Ino: file, Mask: cfs.SetSize, Attr: cfs.Attr{Size: 2 * cfs.MaxPacked}})
		}
		h.do(s, cfs.Op{Kind: cfs.OpWrite, Ino: first, Extents: []cfs.Extent{x.Slice(0, 3*tenth)}, Epochs: epochs})
		h.do(s, cfs.Op{Kind: cfs.OpWrite, Ino: second, Extents: []cfs.Extent{tail}, Epochs: epochs})
		if windows := h.windows(0); (len(windows) > 0) != c.listed {
			t.Errorf("%s: the windows are %v, want any: %t", name, windows, c.listed)
		}
	}
}
