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
