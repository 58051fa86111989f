package fsm

import (
	"slices"
	"testing"

	"github.com/claudefs/claudefs/cfs"
)

// outageHarness is a cluster that keeps its layout without two devices of the group of its stripes.
type outageHarness struct {
	*harness
	session cfs.SessionID
	group   cfs.PG
}

func newOutageHarness(t *testing.T) outageHarness {
	h := newHarness(t)
	h.do(0, cfs.Op{Kind: cfs.OpSetLevel, Level: cfs.LevelVolumes})
	h.cluster(4, 2)
	groups := h.clusterMap().Groups
	first := groups[slices.IndexFunc(groups, func(g cfs.PG) bool { return g.Writable })]
	return outageHarness{h, h.open("test"), first}
}

// markOut marks the devices of the group's first two slots out. No rebuild starts.
func (h outageHarness) markOut(removed bool) {
	for _, slot := range h.group.Slots[:2] {
		d := testDevice(slot.Device, cfs.StateOut)
		d.Draining = removed
		h.do(0, cfs.Op{Kind: cfs.OpSetDevice, Device: d})
	}
	h.planEncrypted()
}

// Four of six shards remain, so a rewrite frees space only if over a third of the stripe is dead.
func TestWindowsOfAbsentShards(t *testing.T) {
	for name, c := range map[string]struct {
		dead    uint64
		removed bool
		want    int
	}{
		"the rewrite would take space": {1200 * kib, false, 0},
		"the rewrite frees space":      {1400 * kib, false, 1},
		"the devices will not return":  {1200 * kib, true, 1},
	} {
		h := newOutageHarness(t)
		file := h.create(h.session, "f")
		h.writeStripe(h.session, file, 0, 4*mib)
		h.do(h.session, cfs.Op{Kind: cfs.OpSetAttr, Ino: file, Mask: cfs.SetSize, Attr: cfs.Attr{Size: 4*mib - c.dead}})
		if got := h.windows(0); len(got) != 1 {
			t.Fatalf("%s: before the outage, the windows are %v, want one", name, got)
		}
		h.markOut(c.removed)
		if got := h.windows(0); len(got) != c.want {
			t.Errorf("%s: the windows are %v, want %d", name, got, c.want)
		}
	}
}

func TestWindowLeavesOutANeighbourWithAbsentShards(t *testing.T) {
	h := newOutageHarness(t)
	file := h.create(h.session, "f")
	h.writeStripe(h.session, file, 0, 2*mib)
	h.markOut(false)
	groups := h.clusterMap().Groups
	wide := groups[slices.IndexFunc(groups, func(g cfs.PG) bool { return g.Writable && g.Geometry == cfs.Geo4p2 })].ID
	// The third stripe overwrites most of the second.
	counter := uint64(1 << 20)
	h.overlay(h.session, file, &counter, layer{pg: wide, off: 2 * mib, size: 2 * mib, n: 1}, layer{pg: wide, off: 2 * mib, size: 1900 * kib, n: 1})
	if got, want := h.windows(0), []cfs.Window{{Ino: file, Off: 2 * mib, End: 4 * mib}}; !slices.Equal(got, want) {
		t.Errorf("the windows are %v, want %v", got, want)
	}
}

func TestCompactionLeavesAbsentShards(t *testing.T) {
	h := newOutageHarness(t)
	h.do(0, cfs.Op{Kind: cfs.OpSetLevel, Level: cfs.LevelTenants})
	file := h.create(h.session, "f")
	h.writeStripe(h.session, file, 0, 4*mib)
	h.do(h.session, cfs.Op{Kind: cfs.OpSetAttr, Ino: file, Mask: cfs.SetSize, Attr: cfs.Attr{Size: 3 * mib}})
	h.do(0, cfs.Op{Kind: cfs.OpCreateSnapshot, Ino: cfs.RootIno, Name: "s"})
	sparseRows := func() int { return len(h.read(&cfs.Query{Kind: cfs.QueryRelocations, Sparse: true}).SparseRows) }
	before := sparseRows()
	h.markOut(false)
	if after := sparseRows(); before != 1 || after != 0 {
		t.Errorf("%d rows are compacted before the outage and %d during it, want 1 and 0", before, after)
	}
}

func TestRotationOfAbsentShardsNeedsSpareSpace(t *testing.T) {
	for name, c := range map[string]struct {
		capacity uint64
		want     int
	}{
		"a fifth is free": {1280 * kib, 1},
		"a tenth is free": {1140 * kib, 0},
	} {
		h := newOutageHarness(t)
		h.writeStripe(h.session, h.create(h.session, "f"), 0, 4*mib)
		h.do(0, cfs.Op{Kind: cfs.OpAddDataKey, Value: []byte("key")})
		h.markOut(false)
		for _, d := range h.clusterMap().Devices {
			d.Capacity = c.capacity
			h.do(0, cfs.Op{Kind: cfs.OpSetDevice, Device: d})
		}
		if rows := h.read(&cfs.Query{Kind: cfs.QueryRelocations}).Rows; len(rows) != c.want {
			t.Errorf("%s: %d rows are relocated, want %d", name, len(rows), c.want)
		}
	}
}
