package placement_test

import (
	"testing"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/placement"
)

// wantWidestSpread fails unless each matching group is in as many of the racks as it has slots.
func (c *sim) wantWidestSpread(racks int, match func(cfs.PG) bool) {
	c.t.Helper()
	for _, g := range c.m.Groups {
		used := map[string]bool{}
		for _, s := range g.Slots {
			used[c.m.Nodes[s.Device.Node()-1].Domain] = true
		}
		if match(g) && len(used) < min(racks, len(g.Slots)) {
			c.t.Fatalf("group %+v is in %d of %d racks", g, len(used), racks)
		}
	}
}

func TestGroupsUseAsManyRacksAsPossible(t *testing.T) {
	for _, s := range []shape{{8, 2, 4}, {10, 2, 5}, {12, 2, 6}, {20, 1, 10}} {
		t.Run(s.String(), func(t *testing.T) {
			c := newSim(t, cfs.LevelScale, s)
			if moved := c.fillTo(0.8); moved > 0 || c.deviation() > 4 {
				t.Errorf("%d bytes moved, and a device is %.1f points from the mean", moved, c.deviation())
			}
			c.wantWidestSpread(s.racks, anyGroup)
		})
	}
}

func TestMovesKeepTheSpread(t *testing.T) {
	c := newSim(t, cfs.LevelScale, shape{16, 2, 8})
	c.fillTo(0.5)
	c.lose(cfs.MakeDeviceID(1, 0))
	c.settle()
	c.wantEvenGrowth(shape{8, 1, 8})
	c.wantWidestSpread(8, anyGroup)
}

// One shard in each of these racks would fill the smallest long before the others.
func TestUnequalRacksFillTogether(t *testing.T) {
	for _, s := range []shape{{17, 1, 6}, {13, 2, 6}} {
		c := newSim(t, cfs.LevelScale, s)
		moved := c.fillTo(0.9)
		if used, _ := c.totals(); moved > used/50 || c.deviation() > 4 {
			t.Errorf("%v: %d of %d bytes moved, and a device is %.1f points from the mean", s, moved, used, c.deviation())
		}
	}
}

// Older releases put two shards in a rack, as three racks require.
func TestThinnerSpreadMovesNoData(t *testing.T) {
	for _, manySpare := range []bool{false, true} {
		c := newSim(t, cfs.LevelScale, shape{12, 1, 3})
		c.fillTo(0.02)
		if manySpare {
			c.setGroups(spareGroups(c, 12*96/4))
			for _, g := range c.m.Groups {
				c.raw[g.ID] += 6 << 20
			}
		}
		c.label(6)
		if moved, stranded := c.settle(), placement.Stranded(c.m, c.usage); moved > 0 || len(stranded) > 0 {
			t.Errorf("%d bytes moved, and %d groups are restriped", moved, len(stranded))
		}
		if !manySpare {
			c.wantWidestSpread(6, writable)
		}
	}
}

// spareGroups returns new groups that raise the number of read-only groups to n. They are on the
// devices of an existing group that has two shards in one of six racks.
func spareGroups(c *sim, n int) (groups []cfs.PG) {
	var model cfs.PG
	for _, g := range c.m.Groups {
		if !g.Writable {
			n--
		}
		for _, a := range g.Slots {
			for _, b := range g.Slots {
				if a.Device.Node()%2 == 1 && b.Device.Node() == a.Device.Node()+1 {
					model = cfs.PG{Geometry: g.Geometry, Slots: g.Slots}
				}
			}
		}
	}
	for range n {
		groups = append(groups, model)
	}
	return groups
}
