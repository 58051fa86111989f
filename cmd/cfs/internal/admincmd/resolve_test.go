package admincmd

import (
	"fmt"
	"strings"
	"testing"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/wire/wirepb"
)

func TestNodesByName(t *testing.T) { inBubble(t, testNodesByName) }

func testNodesByName(t *testing.T) {
	f := newFake(t)
	f.m.Nodes[2].Addr = "localhost" + f.addrs[3][strings.LastIndex(f.addrs[3], ":"):]
	var got string
	f.onAdmin = func(at cfs.NodeID, m *wirepb.Admin) (*wirepb.AdminReply, error) {
		got = fmt.Sprintf("at %d: %d %d %v", at, m.Node, m.Other, cfs.DeviceID(m.Device))
		return nil, cfs.Errorf("", cfs.Busy, "recorded")
	}
	for _, c := range []struct {
		args, request, message string
		code                   int
	}{
		{"node drain localhost", "at 2: 3 0 0/0", "recorded", 1},
		{"voter replace " + f.addrs[1] + " LOCALHOST", "at 2: 1 3 0/0", "recorded", 1},
		{"device remove localhost/1", "at 2: 0 0 3/1", "recorded", 1},
		{"device add /dev/new --node " + f.addrs[1], "at 1: 0 0 0/0", "recorded", 1},
		{"node drain 127.0.0.1", "", `"127.0.0.1" matches nodes 1 (`, 2},
		{"device remove other/1", "", `no node has the host name "other"`, 2},
		{"device remove localhost/x", "", "want NODE/SLOT", 2},
	} {
		got = ""
		code, _, stderr := f.run(strings.Fields(c.args)...)
		if code != c.code || got != c.request || !strings.Contains(stderr, c.message) {
			t.Errorf("%s: exit %d, request %q, %q; want %d, %q, %q", c.args, code, got, stderr, c.code, c.request, c.message)
		}
	}
}
