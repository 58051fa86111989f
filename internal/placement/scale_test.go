package placement_test

import (
	"flag"
	"slices"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/placement"
	"github.com/claudefs/claudefs/internal/testkit"
	"github.com/claudefs/claudefs/wire"
	"github.com/claudefs/claudefs/wire/wirepb"
)

var churnRounds = flag.Int("churn", 30, "rounds of TestChurnKeepsTheMapBounded")

// TestFiftyNodes follows a cluster of 50 x 4 x 1.9 TB through a rebuild, growth and a drain.
func TestFiftyNodes(t *testing.T) {
	testkit.Long(t)
	for _, racks := range []int{0, 5} {
		s := shape{50, 4, racks}
		t.Run(s.String(), func(t *testing.T) {
			c := newSim(t, cfs.LevelScale, s)
			c.fillTo(0.05)
			c.wantWideRebuild(cfs.MakeDeviceID(7, 1))
			if moved := c.fillTo(0.7); moved > 0 {
				t.Errorf("writing caused %d bytes to move", moved)
			}
			c.wantWideRebuild(cfs.MakeDeviceID(23, 2))
			c.wantEvenGrowth(shape{10, 4, racks})

			c.fillTo(0.9)
			t.Logf("at 90%%: %d groups, a map of %d bytes, within %.1f points", len(c.m.Groups), proto.Size(wire.MapToPB(c.m)), c.deviation())
			node := []cfs.DeviceID{cfs.MakeDeviceID(3, 0), cfs.MakeDeviceID(3, 1), cfs.MakeDeviceID(3, 2), cfs.MakeDeviceID(3, 3)}
			if short := placement.DrainShortage(c.m, c.usage, node...); short.Bytes > 0 {
				t.Fatalf("the drain of a node needs %v", short)
			}
			c.wantSteadyDrain(node...)
			c.wantRackRule()
		})
	}
}

// With three racks, every slot must stay in its rack.
func TestThreeRacks(t *testing.T) {
	testkit.Long(t)
	c := newSim(t, cfs.LevelScale, shape{51, 4, 3})
	c.fillTo(0.4)
	c.wantWideRebuild(cfs.MakeDeviceID(7, 1))
	c.wantEvenGrowth(shape{9, 4, 3})
}

func (c *sim) wantWideRebuild(id cfs.DeviceID) {
	c.t.Helper()
	c.lose(id)
	moved := c.settle()
	c.wantJobsDone()
	c.wantRackRule()
	var most uint64
	for _, n := range c.received {
		most = max(most, n)
	}
	c.t.Logf("%d GB were rebuilt on %d devices, at most %d GB on one", moved/1e9, len(c.received), most/1e9)
	if len(c.received) < 40 || most > moved/25 || moved != c.job(id).TotalBytes || placement.Holds(c.m, c.usage, id) {
		c.t.Errorf("%d of %d bytes were rebuilt on %d devices, %d on one", moved, c.job(id).TotalBytes, len(c.received), most)
	}
}

// wantEvenGrowth adds nodes. The minimum to move is what the new devices hold at the mean load.
func (c *sim) wantEvenGrowth(s shape) {
	c.t.Helper()
	c.addNodes(s, deviceBytes)
	used, capacity := c.totals()
	minimum := float64(used) / float64(capacity) * float64(s.nodes*s.devices) * deviceBytes
	ratio := float64(c.settle()) / minimum
	c.wantJobsDone()
	c.wantRackRule()
	c.t.Logf("growth moved %.2f times the minimum; devices are within %.1f points of the mean", ratio, c.deviation())
	if ratio > 1.3 || c.deviation() > 5 {
		c.t.Errorf("growth moved %.2f times the minimum, and left a device %.1f points from the mean", ratio, c.deviation())
	}
}

// wantSteadyDrain drains devices. Each slot must move once, and progress must never fall.
func (c *sim) wantSteadyDrain(ids ...cfs.DeviceID) {
	c.t.Helper()
	c.drain(ids...)
	type slot struct {
		pg cfs.PGID
		i  int
	}
	targets, done := map[slot]cfs.DeviceID{}, map[cfs.DeviceID]uint64{}
	c.onRound = func() {
		for _, id := range ids {
			if c.job(id).DoneBytes < done[id] {
				c.t.Fatalf("the progress of %v fell from %d to %d", id, done[id], c.job(id).DoneBytes)
			}
			done[id] = c.job(id).DoneBytes
		}
		for _, g := range c.m.Groups {
			for i, s := range g.Slots {
				if !slices.Contains(ids, s.Source) {
					continue
				}
				if first, ok := targets[slot{g.ID, i}]; ok && first != s.Device {
					c.t.Fatalf("slot %d of group %d moves to %v, and then to %v", i, g.ID, first, s.Device)
				}
				targets[slot{g.ID, i}] = s.Device
			}
		}
	}
	c.settle()
	c.onRound = nil
	for _, id := range ids {
		if d := c.device(id); !d.Removed() || c.job(id).State != cfs.JobDone || placement.Holds(c.m, c.usage, id) {
			c.t.Fatalf("the drain of %v did not finish: %+v", id, c.job(id))
		}
	}
}

func TestUnequalDevicesFillTogether(t *testing.T) {
	c := newSim(t, cfs.LevelScale, shape{6, 2, 0})
	c.addNodes(shape{4, 2, 0}, 2*deviceBytes)
	c.addNodes(shape{3, 2, 0}, deviceBytes/2)
	c.settle()
	moved := c.fillTo(0.95)
	if used, _ := c.totals(); moved > used/50 || c.deviation() > 4 {
		t.Errorf("%d of %d bytes moved, and a device is %.1f points from the mean", moved, used, c.deviation())
	}
}

// The large slots of a ring cannot level nine devices. New writes must not keep the job running.
func TestRebalanceEndsUnderWrites(t *testing.T) {
	c := newSim(t, cfs.LevelScale, shape{8, 1, 0})
	c.fillTo(0.9)
	c.addNodes(shape{1, 1, 0}, deviceBytes)
	c.onRound = func() { c.write(8 << 20) }
	c.settle()
	c.wantJobsDone()
}

func TestGroupsSurviveSmallChanges(t *testing.T) {
	c := newSim(t, cfs.LevelScale, shape{50, 4, 0})
	c.fillTo(0.01)
	before := c.writableIDs()
	seven := func(n cfs.Node) bool { return n.ID == 7 }
	c.changes = 0
	c.setNodes(cfs.StateDown, seven)
	c.settle()
	if c.changes > len(before)/7 || len(c.m.Groups) != len(before) {
		t.Errorf("a node that is down changed %d of %d groups, and left %d", c.changes, len(before), len(c.m.Groups))
	}
	c.setNodes(cfs.StateUp, seven)
	c.settle()
	if !slices.Equal(c.writableIDs(), before) {
		t.Errorf("%d groups are writable after the node's return, want the same %d", len(c.writableIDs()), len(before))
	}

	added := cfs.MakeDeviceID(9, 4)
	c.changes = 0
	c.apply(newDevice(added, deviceBytes))
	c.settle()
	c.write(deviceBytes)
	if c.changes > len(before)/20 || !placement.Holds(c.m, c.usage, added) {
		t.Errorf("a new device changed %d of %d groups, and takes writes: %v", c.changes, len(before), placement.Holds(c.m, c.usage, added))
	}
}

// TestChurnKeepsTheMapBounded mixes deletions, outages of nodes and racks, and replaced devices.
func TestChurnKeepsTheMapBounded(t *testing.T) {
	testkit.Bulk(t)
	const devices = 18
	c := newSim(t, cfs.LevelScale, shape{9, 2, 3})
	most := 0
	for round := range *churnRounds {
		c.fillTo(0.6 + 0.2*c.rng.Float64())
		for _, g := range c.m.Groups {
			c.raw[g.ID] = uint64(float64(c.raw[g.ID]) * (0.8 + 0.2*c.rng.Float64()))
		}
		victim := c.m.Nodes[c.rng.IntN(len(c.m.Nodes))]
		down := func(n cfs.Node) bool { return n.ID == victim.ID || round%2 == 0 && n.Domain == victim.Domain }
		c.setNodes(cfs.StateDown, down)
		c.settle()
		c.write(deviceBytes / 100)
		c.setNodes(cfs.StateUp, down)
		if round%20 == 0 {
			at := slices.IndexFunc(c.m.Devices, func(d cfs.Device) bool { return d.ID.Node() == victim.ID && !d.Leaving() })
			c.lose(c.m.Devices[at].ID)
			c.apply(newDevice(cfs.MakeDeviceID(victim.ID, uint16(2+round)), deviceBytes))
		}
		c.settle()
		c.restripe(1)
		c.settle()
		c.wantRackRule()
		most = max(most, len(c.m.Groups))
	}
	t.Logf("at most %d groups, and %d in the end", most, len(c.m.Groups))
	if most > 60*devices {
		t.Errorf("%d groups on %d devices", most, devices)
	}
}

func TestSurplusGroupsAreRestriped(t *testing.T) {
	c := newSim(t, cfs.LevelScale, shape{9, 1, 0})
	for slot := range uint16(40) { // Removed devices do not raise the limit.
		id := cfs.MakeDeviceID(1, 1+slot)
		c.apply(newDevice(id, deviceBytes))
		c.lose(id)
	}
	c.fillTo(0.1)
	c.setGroups(slices.Repeat([]cfs.PG{{Geometry: c.m.Groups[0].Geometry, Slots: c.m.Groups[0].Slots}}, 1000))
	for _, g := range c.m.Groups {
		c.raw[g.ID] += 6 << 20
	}
	c.settle()
	c.restripe(1)
	c.settle()
	if len(c.m.Groups) > 30*9 || c.restripe(1) {
		t.Errorf("%d groups are left", len(c.m.Groups))
	}
}

func TestLargestMapFitsInAMessage(t *testing.T) {
	g := cfs.PG{ID: 1 << 27, Geometry: cfs.Geo4p2, Epoch: 1 << 20, Writable: true, Key: 1000, Salt: [16]byte{1}}
	g.Slots = slices.Repeat([]cfs.Slot{{Device: cfs.MakeDeviceID(4000, 255)}}, 6)
	g.Slots[0].Filling, g.Slots[0].Source = true, g.Slots[1].Device
	groups := slices.Repeat([]cfs.PG{g}, placement.MaxGroups)
	status := &wirepb.StatusReply{Map: wire.MapToPB(&cfs.Map{Groups: groups})}
	status.Usage = slices.Repeat([]*wirepb.GroupUsage{{Pg: uint32(g.ID), Stripes: 1 << 30, RawBytes: 1 << 45}}, len(groups))
	command := wire.CommandToPB(&cfs.Command{Ops: []cfs.Op{{Kind: cfs.OpSetGroups, Groups: groups}}})
	for _, m := range []proto.Message{status, command} {
		if size := proto.Size(m); size > wire.MaxBody*7/8 {
			t.Errorf("%T takes %d bytes", m, size)
		}
	}
}

// BenchmarkRound measures one round of the leader's planning.
func BenchmarkRound(b *testing.B) {
	for _, s := range []shape{{50, 4, 5}, {100, 12, 10}} {
		c := newSim(b, cfs.LevelScale, s)
		c.fillTo(0.7)
		round := func(b *testing.B) {
			for b.Loop() {
				placement.PlanJobs(c.m, c.usage, nothingFilled)
				placement.PlanGroups(c.m, c.usage)
				placement.PlanRebalance(c.m, c.usage)
			}
			b.ReportMetric(float64(len(c.m.Groups)), "groups")
			b.ReportMetric(float64(proto.Size(wire.MapToPB(c.m))), "map-bytes")
		}
		b.Run(s.String()+"/idle", round)
		c.setNodes(cfs.StateOut, firstRack)
		for _, change := range placement.PlanJobs(c.m, c.usage, nothingFilled) {
			c.apply(change.Ops()...)
		}
		b.Run(s.String()+"/rack lost", round)
		c.setNodes(cfs.StateUp, firstRack)
		c.addNodes(shape{s.nodes / 5, s.devices, s.racks}, deviceBytes)
		c.plan()
		b.Run(s.String()+"/growing", round)
	}
}
