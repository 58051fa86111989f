package store_test

import (
	"testing"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/testkit"
)

func TestFillSkipsAStripeThatIsFreedMeanwhile(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		const stripes, shardBytes = 3, 64 << 10
		c := newCluster(t, 2, 2)
		source, target := dev(2, 0), dev(1, 1)
		c.addGroup(clusterPG, cfs.Geo1p2, source, dev(1, 0), dev(2, 1))
		for i := range stripes {
			c.put(clusterPG, id(i), shardBytes)
		}
		c.setDevice(source, func(d *cfs.Device) { d.Draining = true })
		c.table.change(func(m *cfs.Map) {
			m.Jobs = []cfs.Job{{Device: source, Kind: cfs.JobDrain, State: cfs.JobRunning, RateBytes: shardBytes}}
		})
		c.replan(clusterPG, 0, target)
		c.mend(1)
		testkit.Eventually(t, "the first shard", func() bool { return c.records(target) == 1 })

		// The target sees the feed's entry before the source does.
		last := id(stripes - 1)
		c.table.mu.Lock()
		delete(c.table.rows[clusterPG], last)
		c.table.mu.Unlock()
		_, err := c.members[1].store.DeleteFreed(target, []cfs.StripeID{last}, 1)
		c.must(err)

		testkit.Eventually(t, "the end of the fill", func() bool { return !c.group(clusterPG).Slots[0].Filling })
		c.settle(1)
		if held, reclaimed := c.records(target), c.info(target).Reclaimed; held != stripes-1 || reclaimed != 0 {
			t.Errorf("the target holds %d shards, and reclaim has deleted %d; want %d and 0", held, reclaimed, stripes-1)
		}
	})
}
