package store_test

import (
	"testing"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/testkit"
)

func TestFillPassesStripesWithBadShards(t *testing.T) {
	inBubble(t, testFillPassesStripesWithBadShards)
}

// One device takes both slots of a dead server. More stripes are damaged than a fill tolerates of
// other failures, and the intact one comes last.
func testFillPassesStripesWithBadShards(t *testing.T) {
	const damaged = 128
	c := newCluster(t, 4, 1)
	c.addGroup(clusterPG, cfs.Geo2p2, dev(1, 0), dev(2, 0), dev(3, 0), dev(3, 0))
	var stripes []stripe
	for i := range damaged + 1 {
		stripes = append(stripes, c.put(clusterPG, id(i+1), 8192))
	}
	for _, st := range stripes[:damaged] {
		c.damage(clusterPG, st, 0)
	}
	c.stop(3)
	c.setDevice(dev(3, 0), func(d *cfs.Device) { d.State = cfs.StateOut })
	c.replan(clusterPG, 2, dev(4, 0))
	c.replan(clusterPG, 3, dev(4, 0))
	for _, node := range []cfs.NodeID{1, 2, 4} {
		c.mend(node)
	}

	intact := stripes[damaged]
	testkit.Eventually(t, "the intact stripe is rebuilt, and the damage is reported", func() bool {
		return c.has(dev(4, 0), intact.id, 2) && c.has(dev(4, 0), intact.id, 3) && len(c.members[1].store.Inspect()[0].BadShards) == damaged
	})
	c.settle(1)
	c.settle(2)
	if !c.whole(dev(4, 0), intact, 2) || !c.whole(dev(4, 0), intact, 3) {
		t.Error("the rebuilt shards are wrong")
	}
	if g := c.group(clusterPG); !g.Slots[2].Filling || !g.Slots[3].Filling {
		t.Errorf("the slots have given up their source: %+v", g.Slots)
	}
	if first, second := c.records(dev(1, 0)), c.records(dev(2, 0)); first != len(stripes) || second != len(stripes) {
		t.Errorf("%d and %d of %d shards remain", first, second, len(stripes))
	}
}
