package placement

import (
	"errors"
	"fmt"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/invariants"
)

// checked returns plan. If invariants are enabled, it first checks those of the package
// documentation, whose numbers appear in the messages.
func (c *cluster) checked(plan []cfs.PG) []cfs.PG {
	if invariants.Enabled && len(plan) > 0 {
		err := c.verify(plan)
		invariants.Check(err == nil, "placement for map version %d: %v", c.m.Version, err)
	}
	return plan
}

func (c *cluster) verify(plan []cfs.PG) error {
	unchanged := make(map[cfs.PGID]*cfs.PG, len(c.groups))
	for _, g := range c.groups {
		unchanged[g.ID] = g.original
	}
	for _, g := range plan {
		if err := c.verifyGroup(unchanged[g.ID], &g); err != nil {
			return fmt.Errorf("%w: %+v", err, g)
		}
		delete(unchanged, g.ID)
	}
	return c.verifyTotals()
}

// verifyGroup checks the change from old to g. A new group has the ID 0.
func (c *cluster) verifyGroup(old, g *cfs.PG) error {
	if len(g.Slots) != g.Geometry.Total() || g.ID != 0 && (old == nil || old.Geometry != g.Geometry || old.Key != g.Key) {
		return errors.New("(1) malformed or repeated group")
	}
	for i, s := range g.Slots {
		if g.ID != 0 && holder(s) != holder(old.Slots[i]) {
			return fmt.Errorf("(2) slot %d forgets device %s", i, holder(old.Slots[i]))
		}
		d := c.device(s.Device)
		if (g.Writable || g.ID == 0) && (s.Filling || d.Leaving() || d.State == cfs.StateDown) {
			return fmt.Errorf("(3) slot %d cannot take writes", i)
		}
	}
	if g.ID != 0 {
		before, _ := old.Crowding()
		if after, _ := g.Crowding(); after > max(before, int(g.Geometry.M)) {
			return fmt.Errorf("(4) %d slots on one node", after)
		}
	}
	return nil
}

// holder returns the device that has all shards of a slot.
func holder(s cfs.Slot) cfs.DeviceID {
	if s.Filling {
		return s.Source
	}
	return s.Device
}

func (c *cluster) verifyTotals() error {
	type totals struct {
		slots, incoming int
		planned         uint64
	}
	sums := make(map[cfs.DeviceID]totals, len(c.devices))
	for _, g := range c.groups {
		for _, s := range g.Slots {
			sum := sums[s.Device]
			sum.slots++
			sum.planned += g.slotBytes
			if s.Filling {
				sum.incoming++
			}
			sums[s.Device] = sum
		}
	}
	for _, d := range c.devices {
		if got := (totals{d.slots, d.incoming, d.planned}); got != sums[d.ID] {
			return fmt.Errorf("(5) device %s has the totals %+v, want %+v", d.ID, got, sums[d.ID])
		}
	}
	return nil
}
