package placement_test

import (
	"slices"
	"testing"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/layout"
	"github.com/claudefs/claudefs/internal/placement"
)

func firstRack(n cfs.Node) bool { return n.Domain == "rack-0" }

// space returns what df shows.
func (c *sim) space() (total, free uint64) {
	var usage []cfs.GroupUsage
	for _, g := range c.m.Groups {
		usage = append(usage, c.usage(g.ID))
	}
	return layout.Space(c.m, usage)
}

// byMissingShards counts the groups with data by their slots on devices that are down or out.
func (c *sim) byMissingShards() (groups [7]int) {
	for _, g := range c.m.Groups {
		n := 0
		for _, s := range g.Slots {
			if c.device(s.Device).State >= cfs.StateDown {
				n++
			}
		}
		if c.raw[g.ID] > 0 {
			groups[n]++
		}
	}
	return groups
}

func TestRackOutageLeavesAnEighth(t *testing.T) {
	for _, s := range []shape{{6, 2, 3}, {12, 2, 4}, {10, 2, 10}} {
		t.Run(s.String(), func(t *testing.T) {
			c := newSim(t, cfs.LevelScale, s)
			c.fillTo(0.8)
			total, _ := c.space()
			c.setNodes(cfs.StateOut, firstRack)
			moved := c.settle()
			if _, free := c.space(); free < total/8 || free > total/6 {
				t.Errorf("%d of %d bytes are free after %d were rebuilt", free, total, moved)
			}
			if stranded := placement.Stranded(c.m, c.usage); len(stranded) > 0 {
				t.Errorf("the restriper takes over %d groups", len(stranded))
			}
			if short := placement.FindShortage(c.m, c.usage); short.Bytes > 0 {
				t.Errorf("the waiting slots count as a shortage of %v", short)
			}
			o, w := placement.Outages(c.m), placement.FindDeferral(c.m, c.usage)
			if len(o) != 1 || o[0].Domain != "rack-0" || len(o[0].Nodes) != s.nodes/s.racks || w.Bytes == 0 ||
				w.ExposedBytes > 0 != (c.byMissingShards()[2] > 0) {
				t.Fatalf("outages %+v; deferral %+v; groups by missing shards %v", o, w, c.byMissingShards())
			}

			for _, d := range c.m.Devices {
				if slices.Contains(o[0].Nodes, d.ID.Node()) {
					c.lose(d.ID)
				}
			}
			if c.settle() == 0 || placement.Outages(c.m) != nil {
				t.Error("the rebuild did not go on after the devices were removed")
			}
		})
	}
}

func TestFirstServerToReturnStartsNoRebuild(t *testing.T) {
	c := newSim(t, cfs.LevelScale, shape{12, 1, 3})
	c.fillTo(0.75)
	c.setNodes(cfs.StateOut, firstRack)
	c.settle()
	total, _ := c.space()
	c.setNodes(cfs.StateUp, func(n cfs.Node) bool { return n.ID == 1 })
	c.settle()
	if _, free := c.space(); free < total/8 {
		t.Errorf("%d of %d bytes are free", free, total)
	}
}

// The space suffices for one shard of each group without parity, but not for all shards.
func TestWeakestGroupsAreRebuiltFirst(t *testing.T) {
	for name, fail := range map[string]func(*sim){
		"rack": func(c *sim) { c.setNodes(cfs.StateOut, firstRack) },
		"rack, node by node": func(c *sim) {
			c.setNodes(cfs.StateDown, firstRack)
			for id := range cfs.NodeID(3) {
				c.setNodes(cfs.StateOut, func(n cfs.Node) bool { return n.ID == id+1 })
				c.settle()
			}
		},
		"two removed nodes": func(c *sim) {
			c.fillTo(0.9)
			c.setNodes(cfs.StateOut, func(n cfs.Node) bool { return n.ID == 1 || n.ID == 12 })
			for _, d := range c.m.Devices {
				if d.State == cfs.StateOut {
					c.lose(d.ID)
				}
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			c := newSim(t, cfs.LevelScale, shape{12, 2, 4})
			c.fillTo(0.745)
			fail(c)
			c.settle()
			if groups := c.byMissingShards(); groups[2] > 0 || groups[1] == 0 {
				t.Errorf("groups by missing shards: %v", groups)
			}
		})
	}
}

// Two nodes hold no 4+2 stripe, so only the restriper can restore redundancy.
func TestRestripingAfterAnOutageLeavesAnEighth(t *testing.T) {
	for _, full := range []float64{0.2, 0.6} {
		c := newSim(t, cfs.LevelScale, shape{3, 2, 3})
		c.fillTo(full)
		c.setNodes(cfs.StateOut, firstRack)
		c.settle()
		for range 100 {
			var data uint64
			stranded := placement.Stranded(c.m, c.usage)
			for _, g := range c.m.Groups {
				if stranded[g.ID] {
					data, c.raw[g.ID] = data+c.slotBytes(&g)*uint64(g.Geometry.K), 0
				}
			}
			if data == 0 {
				break
			}
			c.write(2 * data) // as 2+2
			c.settle()
		}
		total, free := c.space()
		groups := c.byMissingShards()
		if repaired := groups[1]+groups[2] == 0; free < total/8 || repaired != (full < 0.5) {
			t.Errorf("at %.1f: %d of %d bytes are free; groups by missing shards: %v", full, free, total, groups)
		}
	}
}
