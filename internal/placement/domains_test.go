package placement_test

import (
	"cmp"
	"testing"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/placement"
	"github.com/claudefs/claudefs/internal/testkit"
)

func (c *sim) label(racks int) {
	var ops []cfs.Op
	for i, n := range c.m.Nodes {
		n.Domain = rackName(i, shape{nodes: len(c.m.Nodes), racks: racks})
		ops = append(ops, cfs.Op{Kind: cfs.OpSetNode, Node: n})
	}
	c.apply(ops...)
}

func TestNewGroupsSpreadOverDomains(t *testing.T) {
	for _, test := range []struct {
		shape
		perDomain int
		oversized string
	}{
		{shape{3, 2, 3}, 2, ""},
		{shape{6, 1, 3}, 2, ""},
		{shape{8, 1, 4}, 2, ""},
		{shape{7, 2, 3}, 2, "rack-0"},
		{shape{8, 2, 2}, 3, "rack-1"},
		{shape{6, 2, 1}, 6, "rack-0"},
	} {
		c := newSim(t, cfs.LevelScale, test.shape)
		want := placement.DomainReport{Geometry: cfs.Geo4p2, PerDomain: test.perDomain, Oversized: test.oversized}
		if got := placement.CheckDomains(c.m, c.usage); got != want {
			t.Errorf("%v: report %+v, want %+v", test.shape, got, want)
		}
		if most := c.mostInOneRack(writable); most != test.perDomain {
			t.Errorf("%v: a rack has %d slots of a group, want %d", test.shape, most, test.perDomain)
		}
	}
}

func TestUnlabelledNodesAreDomains(t *testing.T) {
	c := newSim(t, cfs.LevelScale, shape{6, 2, 1})
	c.addNodes(shape{2, 2, 0}, deviceBytes)
	c.settle()
	if r := placement.CheckDomains(c.m, c.usage); r.PerDomain != 2 || c.mostInOneRack(writable) != 2 {
		t.Errorf("report %+v; the rack has %d slots of a group", r, c.mostInOneRack(writable))
	}
}

// TestOldRingIsRepaired labels a cluster whose data is in large groups of consecutive nodes.
func TestOldRingIsRepaired(t *testing.T) {
	testkit.Bulk(t)
	c := newSim(t, cfs.LevelScale-1, shape{50, 4, 0})
	c.fillTo(0.5)
	if len(c.m.Groups) != 400 {
		t.Fatalf("the ring has %d groups", len(c.m.Groups))
	}
	c.apply(cfs.Op{Kind: cfs.OpSetLevel, Level: cfs.LevelScale})
	if moved := c.settle(); moved > 0 {
		t.Errorf("the upgrade moved %d bytes", moved)
	}
	c.label(5)
	if r := placement.CheckDomains(c.m, c.usage); r.CrowdedBytes == 0 {
		t.Errorf("report %+v", r)
	}
	c.plan()
	if most := c.mostInOneRack(writable); most > 2 {
		t.Errorf("a rack has %d slots of a writable group", most)
	}
	c.settle()
	c.wantRackRule()
	c.wantJobsDone()
	if r := placement.CheckDomains(c.m, c.usage); r.CrowdedBytes > 0 {
		t.Errorf("report %+v", r)
	}
	c.addNodes(shape{10, 4, 5}, deviceBytes)
	c.settle()
	c.wantRackRule()
	if slot := 50.0 / 6; c.deviation() > slot {
		t.Errorf("a device is %.1f points from the mean, which is more than one slot", c.deviation())
	}
}

func TestPausedJobStopsRepair(t *testing.T) {
	c := newSim(t, cfs.LevelScale, shape{12, 1, 0})
	c.fillTo(0.5)
	c.label(3)
	c.plan()
	j := c.m.Jobs[0]
	setJob := func(state cfs.JobState) {
		j.State = state
		c.apply(cfs.Op{Kind: cfs.OpSetJob, Job: j})
		c.settle()
	}
	if setJob(cfs.JobPaused); placement.CheckDomains(c.m, c.usage).CrowdedBytes == 0 {
		t.Error("the repair went on")
	}
	setJob(cfs.JobRunning)
	c.wantRackRule()
}

// A lost rack is rebuilt in the other two, and the rule is restored when it is replaced.
func TestLostRack(t *testing.T) {
	c := newSim(t, cfs.LevelScale, shape{12, 2, 3})
	c.fillTo(0.4)
	first := func(n cfs.Node) bool { return n.Domain == "rack-0" }
	c.setNodes(cfs.StateOut, first)
	c.settle()
	c.wantJobsDone()
	if most := c.mostInOneRack(anyGroup); most != 3 {
		t.Errorf("a rack holds %d shards of a stripe, want 3", most)
	}
	c.setNodes(cfs.StateUp, first)
	c.settle()
	c.wantRackRule()
	c.wantJobsDone()
}

// Fills complete in any order, and a slot's shards are only on its source until then.
func TestRuleHoldsDuringRebalancing(t *testing.T) {
	c := newSim(t, cfs.LevelScale, shape{20, 2, 4})
	c.fillTo(0.7)
	c.addNodes(shape{8, 2, 4}, deviceBytes)
	c.onRound = func() {
		for _, g := range c.m.Groups {
			inRack := map[string]int{}
			for _, s := range g.Slots {
				rack := c.m.Nodes[cmp.Or(s.Source, s.Device).Node()-1].Domain
				if inRack[rack]++; inRack[rack] > 2 {
					t.Fatalf("%s holds three shards of group %+v", rack, g)
				}
			}
		}
	}
	c.plan()
	// The slots that have begun to move to these nodes stall.
	c.setNodes(cfs.StateDown, func(n cfs.Node) bool { return n.ID > 20 && n.ID%2 == 0 })
	c.settle()
	c.setNodes(cfs.StateUp, func(cfs.Node) bool { return true })
	c.settle()
	c.wantJobsDone()
}

func TestRuleHoldsDuringOverlappingDrains(t *testing.T) {
	c := newSim(t, cfs.LevelScale, shape{20, 2, 4})
	c.fillTo(0.5)
	for node := cfs.NodeID(1); node <= 20; node += 3 {
		c.drain(cfs.MakeDeviceID(node, 0), cfs.MakeDeviceID(node, 1))
	}
	c.plan()
	for _, g := range c.m.Groups {
		// In the worst order, a rack has received all its new shards and given up none.
		inRack := map[string]int{}
		for _, s := range g.Slots {
			to := c.m.Nodes[s.Device.Node()-1].Domain
			inRack[to]++
			if from := c.m.Nodes[cmp.Or(s.Source, s.Device).Node()-1].Domain; from != to {
				inRack[from]++
			}
		}
		for rack, n := range inRack {
			if n > 2 {
				t.Fatalf("%s can hold %d shards of group %+v", rack, n, g)
			}
		}
	}
	c.settle()
	c.wantRackRule()
	c.wantJobsDone()
}
