package node

import (
	"testing"

	"github.com/claudefs/claudefs/admin"
	"github.com/claudefs/claudefs/cfs"
)

// An administrator without a certificate cannot use TCP, whichever node leads and while none does.
func TestUnixSocketAdminAcrossElection(t *testing.T) { inBubble(t, testUnixSocketAdminAcrossElection) }

func testUnixSocketAdminAcrossElection(t *testing.T) {
	c, ctx := startTLSCluster(t, 3), t.Context()
	if err := c.nodes[0].Close(); err != nil {
		t.Fatal(err)
	}
	for _, when := range []string{"during the election", "after the election"} {
		for _, n := range c.nodes[1:] {
			root, err := admin.New(admin.Config{Network: testNetwork, Servers: []string{c.root(n).addr}, Timeout: testPatience})
			if err != nil {
				t.Fatal(err)
			}
			defer root.Close()
			if _, err := root.CreateAccessKey(ctx, cfs.AccessKey{Name: when}); err != nil {
				t.Errorf("node %d %s: %v", n.cfg.NodeID, when, err)
			}
		}
	}
}
