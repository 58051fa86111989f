package store_test

import (
	"testing"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/testkit"
)

// A group loses its last parity while a group with a lower ID is being filled on the same device.
func TestWeakestGroupIsFilledFirst(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		const strong, weak, stripes, each = cfs.PGID(1), cfs.PGID(2), 30, 4096
		c := newCluster(t, 2, 3)
		lost, second, target := dev(2, 0), dev(2, 2), dev(1, 1)
		c.addGroup(strong, cfs.Geo1p2, lost, dev(1, 0), dev(2, 1))
		c.addGroup(weak, cfs.Geo1p2, lost, dev(1, 0), second)
		for i := range stripes {
			c.put(strong, id(i), each)
			c.put(weak, id(stripes+i), each)
		}
		filledOfStrong := func() (n int) {
			for i := range stripes {
				if c.has(target, id(i), 0) {
					n++
				}
			}
			return n
		}
		c.setDevice(lost, func(d *cfs.Device) { d.State = cfs.StateOut })
		c.table.change(func(m *cfs.Map) {
			m.Jobs = []cfs.Job{{Device: lost, Kind: cfs.JobRebuild, State: cfs.JobRunning, RateBytes: 10 * each}}
		})
		c.replan(strong, 0, target)
		c.replan(weak, 0, target)
		c.mend(1)
		testkit.Eventually(t, "the first fill has begun", func() bool { return filledOfStrong() > 0 })
		c.setDevice(second, func(d *cfs.Device) { d.State = cfs.StateDown })
		testkit.Eventually(t, "the weak group is filled", func() bool { return !c.group(weak).Slots[0].Filling })
		if n := filledOfStrong(); n > stripes/3 {
			t.Errorf("%d of %d shards of the stronger group came first", n, stripes)
		}
		testkit.Eventually(t, "the strong group is filled", func() bool { return !c.group(strong).Slots[0].Filling })
	})
}
