package events

import (
	"fmt"
	"strings"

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
	var batch deviceEvents
	devices := index(old.Devices, func(d cfs.Device) cfs.DeviceID { return d.ID })
	for _, d := range now.Devices {
		was := devices[d.ID]
		switch {
		case d.State == was.State:
		case d.Removed():
			batch.add(d.ID, deviceEvent{kind: wire.EventChange, state: "removed"})
		case d.State == cfs.StateOut:
			batch.add(d.ID, deviceEvent{kind: wire.EventFailure, state: "out because it was down for too long"})
		case changed[d.ID.Node()]:
		case failed(d.State):
			batch.add(d.ID, deviceEvent{kind: wire.EventFailure, state: "down"})
		case failed(was.State):
			batch.add(d.ID, deviceEvent{kind: wire.EventChange, state: "up again"})
		}
		if d.Full && !was.Full {
			batch.add(d.ID, deviceEvent{kind: wire.EventFailure, state: "full"})
		}
	}
	jobs := index(old.Jobs, func(j cfs.Job) cfs.DeviceID { return j.Device })
	for _, j := range now.Jobs {
		if was := jobs[j.Device]; was.State != j.State || was.StartedNS != j.StartedNS {
			batch.add(j.Device, deviceEvent{wire.EventChange, fmt.Sprintf("the %v of ", j.Kind), j.State.String()})
		}
	}
	batch.record(h)
}

// maxNamedDevices is the number of equal events above which one entry stands for all. Otherwise the
// outage of a rack would evict most of the history.
const maxNamedDevices = 8

// deviceEvent is the sentence "[prefix]device ID is [state]".
type deviceEvent struct{ kind, prefix, state string }

// deviceEvents collects the events of one change of the map.
type deviceEvents struct {
	order   []deviceEvent
	devices map[deviceEvent][]string
}

func (b *deviceEvents) add(id cfs.DeviceID, e deviceEvent) {
	if b.devices == nil {
		b.devices = map[deviceEvent][]string{}
	}
	if b.devices[e] == nil {
		b.order = append(b.order, e)
	}
	b.devices[e] = append(b.devices[e], id.String())
}

func (b *deviceEvents) record(h *History) {
	for _, e := range b.order {
		ids := b.devices[e]
		if len(ids) > maxNamedDevices {
			h.Add(e.kind, "%seach of %d devices is %s: %s, ..., %s",
				e.prefix, len(ids), e.state, strings.Join(ids[:maxNamedDevices-1], ", "), ids[len(ids)-1])
			continue
		}
		for _, id := range ids {
			h.Add(e.kind, "%sdevice %s is %s", e.prefix, id, e.state)
		}
	}
}
