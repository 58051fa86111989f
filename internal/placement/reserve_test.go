package placement_test

import (
	"slices"
	"testing"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/layout"
	"github.com/claudefs/claudefs/internal/placement"
)

func firstNode(n cfs.Node) bool { return n.ID == 1 }

// fail marks a device out without removing it.
func (c *sim) fail(id cfs.DeviceID) {
	c.apply(cfs.Op{Kind: cfs.OpSetDevice, Device: placement.MarkOut(c.device(id))})
}

// remainingFree returns the free bytes of the devices that are up, and the installed capacity.
func (c *sim) remainingFree() (free, installed uint64) {
	load := placement.Load(c.m, c.usage)
	for _, d := range c.m.Devices {
		if d.State == cfs.StateUp {
			free += uint64(float64(d.Capacity) * (1 - load[d.ID]))
		}
		installed += d.Capacity
	}
	return free, installed
}

// rebuild plans, fills and restripes until nothing moves.
func (c *sim) rebuild() {
	c.t.Helper()
	for range 100 {
		c.settle()
		l, _ := layout.Current(c.m)
		var raw uint64
		stranded := placement.Stranded(c.m, c.usage)
		for _, g := range c.m.Groups {
			if stranded[g.ID] {
				raw += c.slotBytes(&g) * uint64(g.Geometry.K) * uint64(l.Geometry.Total()) / uint64(l.Geometry.K)
				c.raw[g.ID] = 0
			}
		}
		if raw == 0 {
			return
		}
		wide := slices.DeleteFunc(slices.Clone(c.m.Groups), func(g cfs.PG) bool { return !g.Writable || g.Geometry != l.Geometry })
		for _, g := range wide {
			c.raw[g.ID] += raw / uint64(len(wide))
		}
	}
	c.t.Fatal("the restriper does not finish")
}

func TestEveryRebuildLeavesTheReserve(t *testing.T) {
	for _, s := range []shape{{3, 1, 0}, {3, 2, 0}, {4, 1, 0}, {4, 2, 0}, {8, 1, 0}, {4, 4, 0}, {12, 2, 0}, {12, 2, 6}} {
		for _, full := range []float64{0.3, 0.78, 0.92} {
			c := newSim(t, cfs.MaxLevel, s)
			if s.devices == 1 {
				c.apply(cfs.Op{Kind: cfs.OpSetSettings, Settings: cfs.Settings{Redundancy: cfs.RedundancyNode}})
				c.settle()
			}
			c.fillTo(full)
			total, before := c.space()
			_, warned := placement.RebuildShortage(c.m, c.usage)
			c.setNodes(cfs.StateOut, firstNode)
			began, installed := c.remainingFree()
			reserve := layout.Reserve(began, installed)
			c.rebuild()
			free, _ := c.remainingFree()
			_, writable := c.space()
			w := placement.FindDeferral(c.m, c.usage)
			if free < reserve-reserve/1000 || writable < w.ReserveBytes/4*3 {
				t.Errorf("%v at %.2f: %d bytes are free and %d writable, want a reserve of %d (%d)", s, full, free, writable, reserve, w.ReserveBytes)
			}
			// The other two nodes cannot keep the layout, so three get no warning.
			if waits := w.Bytes > 0; waits != (c.byMissingShards()[1]+c.byMissingShards()[2] > 0) || (warned > 0) != (waits && s.nodes > 3) {
				t.Errorf("%v at %.2f: warned of %d bytes; %+v; groups by missing shards %v", s, full, warned, w, c.byMissingShards())
			}
			if s.nodes == 3 {
				continue // Only the restriper widens the stripes again.
			}
			c.setNodes(cfs.StateUp, firstNode)
			c.settle()
			if _, after := c.space(); after+total/50 < before {
				t.Errorf("%v at %.2f: %.3f is free after the node's return, %.3f before", s, full, float64(after)/float64(total), float64(before)/float64(total))
			}
		}
	}
}

func TestSlotThatMovedWithinAFailedNodeWaits(t *testing.T) {
	c := newSim(t, cfs.MaxLevel, shape{12, 2, 0})
	c.fillTo(0.95)
	from, to := cfs.MakeDeviceID(1, 0), cfs.MakeDeviceID(1, 1)
	c.setNodes(cfs.StateOut, firstNode)
	c.settle()
	// One device has all slots that are left, and a rebalance was moving one of them to the other.
	m := *c.m
	m.Groups = slices.Clone(m.Groups)
	moved := false
	for i := range m.Groups {
		g := &m.Groups[i]
		g.Slots = slices.Clone(g.Slots)
		for k, s := range g.Slots {
			if s.Device.Node() == from.Node() {
				g.Slots[k] = cfs.Slot{Device: from}
				if !moved {
					g.Slots[k], moved = cfs.Slot{Device: to, Filling: true, Source: from}, true
				}
			}
		}
	}
	if w := placement.FindDeferral(&m, c.usage); !slices.Equal(w.Stalled, []cfs.DeviceID{from, to}) {
		t.Errorf("got %+v, want the jobs of %v and %v to wait", w, from, to)
	}
}

// Each device of the rack is marked out after the earlier ones have taken their part.
func TestOneOutageHasOneReserve(t *testing.T) {
	c := newSim(t, cfs.MaxLevel, shape{12, 2, 4})
	c.fillTo(0.9)
	c.setNodes(cfs.StateDown, firstRack)
	began, _ := c.remainingFree()
	for _, d := range c.m.Devices {
		if d.State == cfs.StateDown {
			c.fail(d.ID)
			c.settle()
		}
	}
	if free, _ := c.remainingFree(); free < began/100*74 || free > began/100*80 {
		t.Errorf("%d of %d bytes are still free, want three quarters", free, began)
	}
}

// The devices still hold the old copies of a rebalance when the rack fails.
func TestUndeletedShardsNeitherStopARebuildNorShrinkItsReserve(t *testing.T) {
	const undeleted = deviceBytes / 16
	for _, full := range []float64{0.8, 0.88} {
		c := newSim(t, cfs.MaxLevel, shape{12, 2, 4})
		c.fillTo(full)
		c.undeleted = undeleted
		c.setNodes(cfs.StateOut, firstRack)
		began, installed := c.remainingFree()
		quarter := (began - 18*undeleted) / 4
		if moved := c.settle(); moved < quarter/10*9 || moved > quarter {
			t.Errorf("at %.2f: %d bytes were rebuilt before the deletion, want a quarter of the free ones, %d", full, moved, quarter)
		}
		c.undeleted = 0
		c.reportUsage()
		c.settle()
		reserve := layout.Reserve(began, installed)
		if free, _ := c.remainingFree(); free < reserve-reserve/1000 || free > reserve+reserve/10 {
			t.Errorf("at %.2f: %d bytes are free after the deletion, want the reserve of %d", full, free, reserve)
		}
	}
}

// The reserve of a job from before LevelSafeguards already excludes the excess.
func TestUpgradeKeepsTheReserveOfARebuild(t *testing.T) {
	const undeleted = deviceBytes / 16
	c := newSim(t, cfs.LevelContainment, shape{12, 2, 4})
	c.fillTo(0.88)
	c.undeleted = undeleted
	c.setNodes(cfs.StateOut, firstRack)
	began, installed := c.remainingFree()
	c.settle()
	got, want := c.m.Jobs[0].Reserve, layout.Reserve(began-18*undeleted, installed)
	if got.ExcessBytes != 0 || got.FreeBytes < want || got.FreeBytes > want+want/1000 {
		t.Errorf("the job recorded %+v, want %d free bytes and no excess", got, want)
	}
	c.apply(cfs.Op{Kind: cfs.OpSetLevel, Level: cfs.MaxLevel})
	if moved := c.settle(); moved != 0 {
		t.Errorf("after the upgrade, the rebuild took %d bytes of the reserve", moved)
	}
}

func TestFurtherFailureRepairsTheWeakestGroups(t *testing.T) {
	c := newSim(t, cfs.MaxLevel, shape{10, 2, 10})
	c.fillTo(0.85)
	c.setNodes(cfs.StateOut, firstRack)
	c.settle()
	c.fail(cfs.MakeDeviceID(5, 0))
	began, _ := c.remainingFree()
	if c.byMissingShards()[2] == 0 {
		t.Fatal("no group has lost two shards")
	}
	c.settle()
	if free, _ := c.remainingFree(); c.byMissingShards()[2] > 0 || free < began/100*74 {
		t.Errorf("%d of %d bytes are still free; groups by missing shards: %v", free, began, c.byMissingShards())
	}
}

func TestWaitingRebuildContinues(t *testing.T) {
	id := cfs.MakeDeviceID(1, 0)
	for name, remedy := range map[string]func(*sim){
		"removal": func(c *sim) { c.lose(id) },
		"deletes": func(c *sim) {
			for pg := range c.raw {
				c.raw[pg] -= c.raw[pg] / 20
			}
		},
		"replacement, after users have taken their reserve": func(c *sim) {
			c.fillTo(0.97)
			c.apply(newDevice(cfs.MakeDeviceID(1, 2), deviceBytes))
		},
	} {
		t.Run(name, func(t *testing.T) {
			c := newSim(t, cfs.MaxLevel, shape{12, 2, 0})
			c.fillTo(0.9)
			c.fail(id)
			c.settle()
			if w := placement.FindDeferral(c.m, c.usage); !slices.Equal(w.Stalled, []cfs.DeviceID{id}) {
				t.Fatalf("deferral %+v", w)
			}
			remedy(c)
			c.settle()
			if j := c.job(id); j.State != cfs.JobDone {
				t.Errorf("job %+v", j)
			}
		})
	}
}

func TestRunningRebuildGetsItsReserveAfterAnUpgrade(t *testing.T) {
	c := newSim(t, cfs.LevelContainment-1, shape{12, 2, 0})
	c.fillTo(0.9)
	c.setNodes(cfs.StateOut, firstNode)
	if moved := c.settle(); moved > 0 {
		t.Fatalf("%d bytes were rebuilt in the last eighth", moved)
	}
	c.apply(cfs.Op{Kind: cfs.OpSetLevel, Level: cfs.LevelContainment})
	if c.settle() == 0 {
		t.Error("nothing was rebuilt")
	}
}
