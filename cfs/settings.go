package cfs

import "fmt"

// Settings are the cluster-wide choices in the replicated state. They are zero below LevelLayouts.
type Settings struct {
	// Redundancy is the least protection that new data may have. Writes wait while the live devices
	// cannot provide it.
	Redundancy Redundancy
	// AutoRedundancy lets the leader raise Redundancy as hardware is added.
	AutoRedundancy bool
	// ReclaimHeld stops servers from deleting shards that the state does not reference.
	ReclaimHeld bool
	// Recoveries counts the recoveries from a lost majority. OpSetSettings does not change it.
	Recoveries uint32
	// Replicated makes every change carry a Version, and new inode numbers carry Site, which is 0
	// or 1. Both need LevelVolumes, and cannot be changed once Replicated is set.
	Replicated bool
	Site       uint8
	// ReadOnly refuses changes by this site's clients. OpSetSettings does not change it.
	ReadOnly bool
	// BufferSharedWrites allows range leases. Otherwise each write to a write-shared file is committed
	// before it returns. It needs LevelRanges.
	BufferSharedWrites bool
}

// Redundancy names the failures that new data must survive. A higher value is weaker.
type Redundancy uint8

// The redundancy settings. The numbers are stable.
const (
	// RedundancyTwoDevices survives any node or any two devices, and needs a device for each shard.
	// It is the rule of release 641886e, and upgraded clusters keep it.
	RedundancyTwoDevices Redundancy = iota
	// RedundancyNode survives any node.
	RedundancyNode
	// RedundancyDevice survives any device.
	RedundancyDevice
	// RedundancyNone survives nothing.
	RedundancyNone
)

// String returns the name that the command line uses.
func (r Redundancy) String() string {
	switch r {
	case RedundancyTwoDevices:
		return "two-devices"
	case RedundancyNode:
		return "node"
	case RedundancyDevice:
		return "device"
	case RedundancyNone:
		return "none"
	}
	return "unknown"
}

// Protection is how many nodes, or how many devices, a stripe can lose without losing data.
type Protection struct{ Nodes, Devices int }

// Less reports whether p is weaker than o. Surviving a node counts most, and surviving more than
// one node counts no more than surviving one.
func (p Protection) Less(o Protection) bool {
	if (p.Nodes > 0) != (o.Nodes > 0) {
		return p.Nodes == 0
	}
	return p.Devices < o.Devices
}

// String returns the failures that are survived, such as "1 node or 2 devices", or "no failure".
func (p Protection) String() string {
	count := func(n int, unit string) string {
		if n == 1 {
			return "1 " + unit
		}
		return fmt.Sprintf("%d %ss", n, unit)
	}
	switch {
	case p.Devices == 0:
		return "no failure"
	case p.Nodes == 0:
		return count(p.Devices, "device")
	case p.Devices <= p.Nodes:
		return count(p.Nodes, "node")
	}
	return count(p.Nodes, "node") + " or " + count(p.Devices, "device")
}

// Crowding returns the most slots that the group has on one node and on one device.
func (g *PG) Crowding() (perNode, perDevice int) {
	for _, s := range g.Slots {
		onNode, onDevice := 0, 0
		for _, o := range g.Slots {
			if o.Device.Node() == s.Device.Node() {
				onNode++
			}
			if o.Device == s.Device {
				onDevice++
			}
		}
		perNode, perDevice = max(perNode, onNode), max(perDevice, onDevice)
	}
	return perNode, perDevice
}

// Protection returns what the group's stripes survive if all their shards are intact.
func (g *PG) Protection() Protection {
	perNode, perDevice := g.Crowding()
	return Protection{int(g.Geometry.M) / max(perNode, 1), int(g.Geometry.M) / max(perDevice, 1)}
}
