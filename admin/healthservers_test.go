package admin

import (
	"strings"
	"testing"
	"time"

	"github.com/claudefs/claudefs/admin/internal/conn"
	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/wire/wirepb"
)

func TestVersionWarnings(t *testing.T) {
	levels := map[string]cfs.Level{"0.3.0": 14, "0.4.0": 18, "0.4.1": 18}
	for _, c := range []struct {
		versions string
		level    cfs.Level
		want     string
	}{
		{"0.4.0 0.4.0 down", 18, ""},
		{"0.4.0 0.3.0 0.4.0", 14, "the servers run different versions: 0.3.0 on node 2; 0.4.0 on nodes 1, 3"},
		{"0.4.0 0.4.1", 18, "the servers run different versions: 0.4.0 on node 1; 0.4.1 on node 2"},
		{"0.4.0 0.4.0 down", 14, "the upgrade is not finished: the cluster is at feature level 14, and its servers support 18"},
	} {
		v, h := &survey{State: &conn.State{Map: &cfs.Map{Level: c.level, TLSOff: true}, FromLeader: true}}, Health{}
		for i, version := range strings.Fields(c.versions) {
			s := conn.Inspection{Node: cfs.Node{ID: cfs.NodeID(i + 1)}, Version: version, Levels: cfs.LevelRange{Max: levels[version]}}
			if version == "down" {
				s.Err = cfs.Unavailable
			}
			v.servers = append(v.servers, s)
		}
		if h.checkVersions(v); strings.Join(h.Warnings, "\n") != c.want {
			t.Errorf("%s at level %d: got %q, want %q", c.versions, c.level, h.Warnings, c.want)
		}
	}
}

func TestClockWarnings(t *testing.T) {
	const s = time.Second
	type reading struct{ offset, took time.Duration }
	for name, c := range map[string]struct {
		readings []reading
		want     string
	}{
		"only the local clock is wrong": {[]reading{{time.Hour, 0}, {time.Hour + s/2, 0}, {time.Hour, 0}}, ""},
		"a slow response":               {[]reading{{0, 0}, {0, 0}, {8 * s, 8 * s}}, ""},
		"one of three":                  {[]reading{{-5 * s, 0}, {0, 0}, {s / 100, 0}}, "the clock of node 1 is 5s behind that of node 2"},
		"one of two":                    {[]reading{{0, 0}, {2 * s, 0}}, "the clock of node 2 is 2s ahead of that of node 1"},
	} {
		v, h, now := &survey{}, Health{}, time.Now()
		for i, r := range c.readings {
			v.servers = append(v.servers, conn.Inspection{
				Node: cfs.Node{ID: cfs.NodeID(i + 1)}, Sent: now, Received: now.Add(r.took),
				Reply: &wirepb.InspectReply{ClockNs: now.Add(r.offset).UnixNano()},
			})
		}
		older := conn.Inspection{Sent: now, Received: now, Reply: &wirepb.InspectReply{}}
		v.servers = append(v.servers, older)
		if h.checkClocks(v); strings.Join(h.Warnings, "\n") != c.want {
			t.Errorf("%s: got %q, want %q", name, h.Warnings, c.want)
		}
	}
}
