package admin

import (
	"slices"
	"testing"

	"github.com/claudefs/claudefs/admin/internal/conn"
	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/wire/wirepb"
)

func TestHostWarnings(t *testing.T) {
	// Node 9 is an older server.
	v := &survey{servers: []conn.Inspection{{Node: cfs.Node{ID: 9}, Reply: &wirepb.InspectReply{}}}}
	for id := cfs.NodeID(1); id <= 3; id++ {
		// All drives are equally slow, and the round trips to node 3 are slow under load.
		drive := &wirepb.DeviceInfo{ServiceNs: 20e6, Id: uint32(cfs.MakeDeviceID(id, 0)), MissingFastPaths: []string{"io_uring"}}
		v.servers = append(v.servers, conn.Inspection{Node: cfs.Node{ID: id}, Reply: &wirepb.InspectReply{
			Devices: []*wirepb.DeviceInfo{drive, drive},
			Host:    &wirepb.HostReport{Loaded: id == 3, RoundTrips: []*wirepb.RoundTrip{{Node: 1, Ns: 1e5}, {Node: 2, Ns: 1e5}, {Node: 3, Ns: 1e8}}},
		}})
	}
	v.servers[2].Reply.Host.VolatileStorage = []byte("tmpfs")
	h := Health{State: Healthy}
	h.checkHosts(v)
	want := []string{"the data directory of node 2 is in memory (tmpfs): a power cut erases it", "drives of nodes 1, 2, 3 run without io_uring"}
	if h.State != Healthy || !slices.Equal(h.Warnings, want) {
		t.Errorf("got %s with %q, want %q", h.State, h.Warnings, want)
	}
}

func TestSlowMetadataDisks(t *testing.T) {
	for name, c := range map[string]struct {
		syncMS         [3]uint64
		loaded, shared bool
		want           int
	}{
		"all fast":               {syncMS: [3]uint64{1, 1, 15}},
		"all on spinning disks":  {syncMS: [3]uint64{25, 30, 30}},
		"one slow":               {syncMS: [3]uint64{1, 1, 30}, want: 1},
		"most slow":              {syncMS: [3]uint64{1, 400, 400}, want: 2},
		"all slow under load":    {syncMS: [3]uint64{400, 400, 400}, loaded: true, want: 3},
		"shared with busy drive": {syncMS: [3]uint64{1, 400, 400}, loaded: true, shared: true},
	} {
		v := &survey{}
		for i, ms := range c.syncMS {
			v.servers = append(v.servers, conn.Inspection{Node: cfs.Node{ID: cfs.NodeID(i + 1), Voter: true}, Reply: &wirepb.InspectReply{
				Host: &wirepb.HostReport{SyncNs: ms * 1e6, Loaded: c.loaded}, Devices: []*wirepb.DeviceInfo{{SharesMetadataDisk: c.shared}},
			}})
		}
		var h Health
		h.checkSlowMetadataDisks(v)
		if len(h.Warnings) != c.want {
			t.Errorf("%s: %q", name, h.Warnings)
		}
	}
}
