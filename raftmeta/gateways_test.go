package raftmeta

import (
	"testing"
	"time"

	"github.com/claudefs/claudefs/cfs"
)

func TestGatewayTableDropsDeadGateways(t *testing.T) {
	var table gatewayTable
	start := time.Unix(1, 0)
	hear := func(id cfs.SessionID, addr string, after time.Duration) {
		g := cfs.Gateway{Session: id, Protocol: "nfs", Addr: addr}
		replayMust(t, table.note(g, start.Add(after), func() (string, error) { return "name", nil }))
	}
	hear(1, "b:1", 0)
	hear(2, "a:1", 0)
	hear(3, "b:1", time.Second) // has replaced session 1
	if list := table.list(start.Add(time.Second)); len(list) != 2 || list[0].Session != 2 || list[1].Session != 3 {
		t.Errorf("after a restart: %v", list)
	}
	if list := table.list(start.Add(gatewaySilence + 1)); len(list) != 1 || list[0].Session != 3 {
		t.Errorf("after session 2 fell silent: %v", list)
	}
}
