package events

import (
	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/wire"
)

func index[K comparable, V any](list []V, key func(V) K) map[K]V {
	m := make(map[K]V, len(list))
	for _, v := range list {
		m[key(v)] = v
	}
	return m
}

// AddMapChanges records how nodes, devices and jobs differ between two maps. It omits the suspect
// state, and devices that only follow their node.
func (h *History) AddMapChanges(old, now *cfs.Map) {
	failed := func(s cfs.State) bool { return s == cfs.StateDown || s == cfs.StateOut }
	nodes, changed := index(old.Nodes, func(n cfs.Node) cfs.NodeID { return n.ID }), map[cfs.NodeID]bool{}
	for _, n := range now.Nodes {
		switch was := nodes[n.ID]; {
		case n.Addr == "":
		case was.Addr == "":
			h.Add(wire.EventChange, "node %d at %s has joined", n.ID, n.Addr)
		case failed(n.State) == failed(was.State):
			continue
		case failed(n.State):
			h.Add(wire.EventFailure, "node %d is %v", n.ID, n.State)
		default:
			h.Add(wire.EventChange, "node %d is up again", n.ID)
		}
		changed[n.ID] = true
	}
	devices := index(old.Devices, func(d cfs.Device) cfs.DeviceID { return d.ID })
	for _, d := range now.Devices {
		was := devices[d.ID]
		switch {
		case d.State == was.State:
		case d.Removed():
			h.Add(wire.EventChange, "device %v is removed", d.ID)
		case d.State == cfs.StateOut:
			h.Add(wire.EventFailure, "device %v is out because it was down for too long", d.ID)
		case changed[d.ID.Node()]:
		case failed(d.State):
			h.Add(wire.EventFailure, "device %v is down", d.ID)
		case failed(was.State):
			h.Add(wire.EventChange, "device %v is up again", d.ID)
		}
		if d.Full && !was.Full {
			h.Add(wire.EventFailure, "device %v is full", d.ID)
		}
	}
	jobs := index(old.Jobs, func(j cfs.Job) cfs.DeviceID { return j.Device })
	for _, j := range now.Jobs {
		if was := jobs[j.Device]; was.State != j.State || was.StartedNS != j.StartedNS {
			h.Add(wire.EventChange, "the %v of device %v is %v", j.Kind, j.Device, j.State)
		}
	}
}
