package raftmeta

import (
	"testing"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/raftmeta/fsm"
	"github.com/claudefs/claudefs/raftmeta/internal/control"
)

const gibibyte = 1 << 30

func TestNextInlineLimit(t *testing.T) {
	for name, tc := range map[string]struct{ used, limit, disk, want uint64 }{
		"little is used":     {gibibyte/4 - 1, 1, 1024, 1},
		"a quarter is used":  {gibibyte / 4, 1, 1024, 64},
		"an odd size":        {gibibyte, 1, 1000, 32},
		"a small disk":       {gibibyte, 1, 4, 1},
		"an unknown disk":    {gibibyte, 64, 0, 64},
		"a smaller new disk": {0, 64, 128, 8},
	} {
		if got := nextInlineLimit(tc.limit*gibibyte, tc.used, tc.disk*gibibyte); got != tc.want*gibibyte {
			t.Errorf("%s: the limit is %d bytes, want %d GiB", name, got, tc.want)
		}
	}
}

func TestInlineLimitFollowsTheSmallestDisk(t *testing.T) {
	inBubble(t, testInlineLimitFollowsTheSmallestDisk)
}

func testInlineLimitFollowsTheSmallestDisk(t *testing.T) {
	c := newCluster(t, 3, nil)
	for _, m := range c.members {
		c.beat(m)
	}
	c.waitLevel(cfs.MaxLevel)
	c.mu.Lock()
	c.diskBytes = map[cfs.NodeID]uint64{1: 1024 * gibibyte, 2: 64 * gibibyte, 3: 1024 * gibibyte}
	c.mu.Unlock()
	c.wait("a higher limit to be set", func() bool {
		r, err := c.leader().node.own(t.Context(), cfs.Op{Kind: cfs.OpSetInlineLimit, Index: 64 * gibibyte})
		return err == nil && r.Kind == cfs.KindOK
	})
	c.wait("the limit to fall", func() bool {
		limit, err := control.Read(c.members[0].node.raftLog, fsm.ReadInlineLimit)
		return err == nil && limit == 4*gibibyte
	})
}

func TestConfiguredInlineLimit(t *testing.T) { inBubble(t, testConfiguredInlineLimit) }

func testConfiguredInlineLimit(t *testing.T) {
	c := newCluster(t, 1, func(cfg *Config) { cfg.MaxInlineBytes = 3 * gibibyte })
	c.beat(c.members[0])
	c.wait("the configured limit", func() bool {
		limit, err := control.Read(c.members[0].node.raftLog, fsm.ReadInlineLimit)
		return err == nil && limit == 3*gibibyte
	})
}
