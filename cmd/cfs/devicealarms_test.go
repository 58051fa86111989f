package main

import (
	"slices"
	"testing"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/wire/wirepb"
)

func TestDeviceAlarms(t *testing.T) {
	s := &state{m: &cfs.Map{Devices: []cfs.Device{
		{ID: dev("1/0"), State: cfs.StateUp}, {ID: dev("1/1"), State: cfs.StateDown}, {ID: dev("1/2"), State: cfs.StateOut},
	}}}
	server := inspection{node: cfs.Node{ID: 1}, reply: &wirepb.InspectReply{
		Devices: []*wirepb.DeviceInfo{{Id: uint32(dev("1/0")), Path: "/a", ReclaimStoppedBytes: 3 << 20}},
		FailedDevices: []*wirepb.FailedDevice{
			{Id: uint32(dev("1/0")), Path: "/namesake", Error: "of another cluster"},
			{Id: uint32(dev("1/1")), Path: "/b", Error: "missing"},
			{Id: uint32(dev("1/2")), Path: "/c", Error: "missing"},
			{Path: "/d", Error: "other data"},
		},
	}}
	var h healthDoc
	h.deviceAlarms(s, server)
	want := []string{
		`reclaim stopped on device 1/0: 3.0 MiB of shards are unreferenced without a matching delete; see "cfs admin device reclaim --help"`,
		"node 1 cannot use /namesake: of another cluster",
		"device 1/1 has failed (/b): missing",
		"node 1 cannot use /d: other data",
	}
	if h.State != degraded || !slices.Equal(h.Problems, want) {
		t.Errorf("%s: %q", h.State, h.Problems)
	}
	infos := devicesByID([]inspection{server})
	for name, path := range map[string]string{"1/0": "/a", "1/1": "/b", "1/2": "/c"} {
		if d := infos[dev(name)]; d.GetPath() != path || d.Failed != (name != "1/0") {
			t.Errorf("device %s: %v, want path %s", name, d, path)
		}
	}
}
