package harness

import (
	"context"
	"fmt"
	"slices"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/cluster"
	"github.com/claudefs/claudefs/internal/testkit"
	"github.com/claudefs/claudefs/wire"
	"github.com/claudefs/claudefs/wire/wirepb"
)

// DeviceID returns the ID of the device in a slot. Nodes number devices in slot order.
func DeviceID(at cluster.DevicePlace) cfs.DeviceID {
	return cfs.MakeDeviceID(cfs.NodeID(at.Node), uint16(at.Slot))
}

// ClusterMap returns the leader's cluster map.
func ClusterMap(t *testing.T, c *cluster.Cluster) *cfs.Map {
	t.Helper()
	var m *cfs.Map
	testkit.Eventually(t, "the leader shows the map", func() bool {
		leader, err := c.Leader(t.Context())
		if err != nil {
			return false
		}
		r, err := c.Status(t.Context(), leader)
		if err != nil {
			return false
		}
		m, err = wire.MapFromPB(r.GetMap())
		return err == nil
	})
	return m
}

// Device returns a device's entry in the cluster map, or the zero value.
func Device(t *testing.T, c *cluster.Cluster, id cfs.DeviceID) cfs.Device {
	t.Helper()
	for _, d := range ClusterMap(t, c).Devices {
		if d.ID == id {
			return d
		}
	}
	return cfs.Device{}
}

// Job returns a device's job, and reports whether it has one.
func Job(t *testing.T, c *cluster.Cluster, id cfs.DeviceID) (cfs.Job, bool) {
	t.Helper()
	for _, j := range ClusterMap(t, c).Jobs {
		if j.Device == id {
			return j, true
		}
	}
	return cfs.Job{}, false
}

// AwaitJob waits until the device has a finished job of one of the kinds.
func AwaitJob(t *testing.T, c *cluster.Cluster, id cfs.DeviceID, kinds ...cfs.JobKind) {
	t.Helper()
	var j cfs.Job
	begun := time.Now()
	testkit.Eventually(t, fmt.Sprintf("the %v of device %v is done", kinds[0], id), func() bool {
		var ok bool
		j, ok = Job(t, c, id)
		return ok && slices.Contains(kinds, j.Kind) && j.State == cfs.JobDone
	}, func() string { return fmt.Sprintf("%+v", j) })
	t.Logf("the %v of device %v is done after %v: %d of %d bytes", j.Kind, id, time.Since(begun), j.DoneBytes, j.TotalBytes)
}

// CountSlots counts the placement group slots that have the device as target or source.
func CountSlots(m *cfs.Map, id cfs.DeviceID) (n int) {
	for _, g := range m.Groups {
		for _, s := range g.Slots {
			if s.Device == id || s.Source == id {
				n++
			}
		}
	}
	return n
}

// Call sends one request to a node.
func Call(t *testing.T, c *cluster.Cluster, node int, op wire.Op, req, reply proto.Message) error {
	ctx, cancel := context.WithTimeout(t.Context(), testkit.Timeout)
	defer cancel()
	conn, err := wire.Dial(ctx, c.Addrs()[node-1], wire.DialConfig{Hello: wire.Identity{ClusterID: c.ClusterID(), Name: "test"}})
	if err != nil {
		return err
	}
	defer conn.Close()
	_, err = conn.Call(ctx, op, req, nil, reply, nil)
	return err
}

// Inspect returns a node's report on its devices.
func Inspect(t *testing.T, c *cluster.Cluster, node int) *wirepb.InspectReply {
	t.Helper()
	r := new(wirepb.InspectReply)
	must(t, Call(t, c, node, wire.OpInspect, &wirepb.Empty{}, r))
	return r
}

// DeviceInfo returns the report on a device from its node.
func DeviceInfo(t *testing.T, c *cluster.Cluster, id cfs.DeviceID) *wirepb.DeviceInfo {
	t.Helper()
	for _, d := range Inspect(t, c, int(id.Node())).GetDevices() {
		if d.GetId() == uint32(id) {
			return d
		}
	}
	t.Fatalf("node %d does not know device %v", id.Node(), id)
	return nil
}
