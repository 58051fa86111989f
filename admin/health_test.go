package admin

import (
	"slices"
	"strings"
	"testing"

	"github.com/claudefs/claudefs/admin/internal/conn"
	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/wire/wirepb"
)

func TestDeviceFailures(t *testing.T) {
	up, down, out := cfs.MakeDeviceID(1, 0), cfs.MakeDeviceID(1, 1), cfs.MakeDeviceID(1, 2)
	s := &conn.State{Map: &cfs.Map{Devices: []cfs.Device{
		{ID: up, State: cfs.StateUp}, {ID: down, State: cfs.StateDown}, {ID: out, State: cfs.StateOut},
	}}}
	server := conn.Inspection{Node: cfs.Node{ID: 1}, Reply: &wirepb.InspectReply{
		Devices: []*wirepb.DeviceInfo{{Id: uint32(up), Path: "/a", ReclaimStoppedBytes: 3 << 20}},
		FailedDevices: []*wirepb.FailedDevice{
			{Id: uint32(up), Path: "/namesake", Error: "of another cluster"},
			{Id: uint32(down), Path: "/b", Error: "missing"},
			{Id: uint32(out), Path: "/c", Error: "missing"},
			{Path: "/d\n", Error: "other data"},
		},
	}}
	var h Health
	h.checkDeviceFailures(s, server)
	want := []string{
		`reclaim stopped on device 1/0: 3.0 MiB of shards are unreferenced without a matching delete; see "cfs admin device reclaim --help"`,
		"node 1 cannot use /namesake: of another cluster",
		"device 1/1 has failed (/b): missing",
		`node 1 cannot use "/d\n": other data`,
	}
	if h.State != Degraded || !slices.Equal(h.Problems, want) {
		t.Errorf("%s: %q", h.State, h.Problems)
	}
	reports := deviceReports([]conn.Inspection{server})
	for id, path := range map[cfs.DeviceID]string{up: "/a", down: "/b", out: "/c"} {
		if r := reports[id]; r == nil || r.Path != path || r.Failed != (id != up) {
			t.Errorf("device %v: %+v, want path %s", id, r, path)
		}
	}
}

// Small shards have many record headers, so writes fail while statfs still shows 2 % as free.
func TestRecordHeadersFillTheCluster(t *testing.T) {
	const capacity, shards = 1500 << 30, 1470 << 30
	id := cfs.MakeDeviceID(1, 0)
	for headers, want := range map[uint64]bool{5 << 30: false, 30 << 30: true} {
		v := &survey{
			State: &conn.State{
				Map:   &cfs.Map{Devices: []cfs.Device{{ID: id, State: cfs.StateUp, Capacity: capacity}}},
				Reply: &wirepb.StatusReply{Statfs: &wirepb.Statfs{TotalBytes: 1000 << 30, FreeBytes: 20 << 30}},
			},
			servers: []conn.Inspection{{Reply: &wirepb.InspectReply{
				Devices: []*wirepb.DeviceInfo{{Id: uint32(id), LiveBytes: shards, UsedBytes: shards + headers}},
			}}},
		}
		if got := v.isFull(); got != want {
			t.Errorf("with %d GiB of headers, full is %v", headers>>30, got)
		}
	}
}

func TestLostIndexConsumerIsOnlyAWarning(t *testing.T) {
	for name, want := range map[string]HealthState{IndexConsumerPrefix + "host": Healthy, "backup": Degraded} {
		h := Health{State: Healthy}
		if h.checkJournal(&survey{consumers: []Consumer{{Name: name, Lost: true}}}); h.State != want || len(h.Reasons) != 1 {
			t.Errorf("%s: %+v, want %s with one reason", name, h, want)
		}
	}
}

func TestRemovalStep(t *testing.T) {
	first, second := cfs.MakeDeviceID(3, 0), cfs.MakeDeviceID(3, 1)
	for _, c := range []struct {
		name            string
		draining, voter bool
		stripes         uint64
		want            string
	}{
		{"out, but not drained", false, false, 0, "node drain 3"},
		{"draining", true, true, 1, "wait for its drain"},
		{"drained voter", true, true, 0, "voter replace 3 NODE"},
		{"drained", true, false, 0, "node remove 3"},
	} {
		s := &conn.State{
			Map: &cfs.Map{
				Devices: []cfs.Device{
					{ID: cfs.MakeDeviceID(1, 0), State: cfs.StateUp},
					{ID: first, State: cfs.StateOut, Draining: true},
					{ID: second, State: cfs.StateOut, Draining: c.draining},
				},
				Groups: []cfs.PG{{ID: 1, Slots: []cfs.Slot{{Device: first}}}},
			},
			Usage: map[cfs.PGID]cfs.GroupUsage{1: {Stripes: c.stripes}},
		}
		if got := stepNodeDown(s, cfs.Node{ID: 3, Voter: c.voter}); !strings.Contains(got, c.want) {
			t.Errorf("%s: got %q, want %q in it", c.name, got, c.want)
		}
	}
}
