package node

import (
	"testing"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/wire"
)

func TestRelayIsOnlyForClientsAndToVoters(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		c := startTLSCluster(t, 3)
		for _, test := range []struct {
			role cfs.Role
			addr string
			want bool
		}{
			{cfs.RoleClient, c.addrs[1], true},
			{cfs.RoleClient, c.addrs[0], false},
			{cfs.RoleClient, "unix:" + c.nodes[1].dir.file(socketFile), false},
			{cfs.RoleNone, c.addrs[1], false},
		} {
			if got := c.nodes[0].mayRelay(&wire.Peer{Role: test.role}, test.addr); got != test.want {
				t.Errorf("mayRelay(%s, %s) = %t", test.role, test.addr, got)
			}
		}
	})
}
