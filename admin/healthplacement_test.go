package admin

import (
	"strings"
	"testing"

	"github.com/claudefs/claudefs/admin/internal/conn"
	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/wire/wirepb"
)

// labelledCluster has a node of one 1 GiB device for each label, and a group on the first six.
func labelledCluster(labels string, slotBytes uint64) *survey {
	m := &cfs.Map{Level: cfs.LevelScale, Groups: []cfs.PG{{ID: 1, Geometry: cfs.Geo4p2}}}
	v := &survey{State: &conn.State{Map: m, Usage: map[cfs.PGID]cfs.GroupUsage{1: {PG: 1, Stripes: 1, RawBytes: 6 * slotBytes}}}}
	for i, label := range labels {
		n := cfs.Node{ID: cfs.NodeID(i + 1), State: cfs.StateUp, Domain: string(label)}
		d := cfs.Device{ID: cfs.MakeDeviceID(n.ID, 0), State: cfs.StateUp, Capacity: 1 << 30}
		m.Nodes, m.Devices = append(m.Nodes, n), append(m.Devices, d)
		v.servers = append(v.servers, conn.Inspection{Node: n, Reply: &wirepb.InspectReply{FailureDomain: n.Domain}})
		if i < 6 {
			m.Groups[0].Slots = append(m.Groups[0].Slots, cfs.Slot{Device: d.ID})
		}
	}
	return v
}

func TestFailureDomainWarnings(t *testing.T) {
	for _, test := range []struct {
		labels string
		level  cfs.Level
		want   string
	}{
		{"aabbcc", cfs.LevelScale, ""},
		{"aaabbb", cfs.LevelScale, "too few failure domains: one holds 3 shards of a 4+2 stripe, which survives the loss of only 2"},
		{"aaabbbccc", cfs.LevelScale, "4.0 MiB of data does not survive the loss of a failure domain until its shards are moved"},
		{"aabbccc", cfs.LevelScale, "failure domain c has more than 2/6 of the capacity: once the others are full, new data will not survive its loss"},
		{"aabbcc", cfs.LevelScale - 1, "--failure-domain, which is set on 6 nodes, has no effect until the cluster is at feature level 9"},
	} {
		v, h := labelledCluster(test.labels, 1<<20), Health{}
		v.Map.Level = test.level
		h.checkLabels(v)
		h.checkDomains(v.State)
		if got := strings.Join(h.Warnings, "\n"); got != test.want {
			t.Errorf("%s at level %d: got %q, want %q", test.labels, test.level, got, test.want)
		}
	}
}

func TestRebuildThatWaitsForSpace(t *testing.T) {
	for slotBytes, want := range map[uint64]string{
		63 << 20:  "",
		630 << 20: "the rebuild of device 1/0 is waiting for 640.0 MiB more space, with room for a slot of 630.0 MiB on one device",
	} {
		v, h := labelledCluster("abcdefg", slotBytes), Health{}
		m := v.Map
		m.Devices[0].State, m.Devices[0].Draining, m.Devices[6].Used = cfs.StateOut, true, 512<<20
		m.Jobs = []cfs.Job{{Device: m.Devices[0].ID, Kind: cfs.JobRebuild, State: cfs.JobRunning}}
		h.checkJobSpace(v.State)
		if got := strings.Join(h.Problems, "\n"); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
