package layout

import (
	"maps"
	"slices"
	"sort"

	"github.com/claudefs/claudefs/cfs"
)

// Layout is a geometry and the most shards of a stripe on one node and on one device. The zero
// Layout means that nothing can be written.
type Layout struct {
	Geometry  cfs.Geometry
	PerNode   int
	PerDevice int
}

// OK reports whether l is not the zero Layout.
func (l Layout) OK() bool { return l.Geometry.K > 0 }

// Protection returns the least that a stripe in this layout survives.
func (l Layout) Protection() cfs.Protection {
	if !l.OK() {
		return cfs.Protection{}
	}
	m := int(l.Geometry.M)
	return cfs.Protection{Nodes: m / l.PerNode, Devices: m / l.PerDevice}
}

// Redundancy returns the strongest setting that the layout satisfies.
func (l Layout) Redundancy() cfs.Redundancy {
	switch p := l.Protection(); {
	case p.Nodes > 0 && p.Devices > 1:
		return cfs.RedundancyTwoDevices
	case p.Nodes > 0:
		return cfs.RedundancyNode
	case p.Devices > 0:
		return cfs.RedundancyDevice
	}
	return cfs.RedundancyNone
}

// Fits reports whether a stripe fits on the devices.
func (l Layout) Fits(devices []cfs.DeviceID) bool {
	perNode := map[cfs.NodeID]int{}
	for _, d := range devices {
		perNode[d.Node()] += l.PerDevice
	}
	slots := 0
	for _, n := range perNode {
		slots += min(n, l.PerNode)
	}
	return l.OK() && slots >= l.Geometry.Total()
}

// Room returns how many bytes of shards fit in this layout, given each device's free bytes. It is
// less than their sum if the devices or nodes are unequal.
func (l Layout) Room(free map[cfs.DeviceID]uint64) uint64 {
	if !l.OK() {
		return 0
	}
	var nodes [][]uint64
	for _, devices := range byNode(free) {
		nodes = append(nodes, freeOf(devices, free))
	}
	width, most := uint64(l.Geometry.Total()), uint64(0)
	for _, n := range free {
		most += n
	}
	tooMuch := func(perSlot int) bool {
		n, sum := uint64(perSlot)+1, uint64(0)
		for _, devices := range nodes {
			sum += min(l.offer(devices, n), n*uint64(l.PerNode))
		}
		return sum < n*width
	}
	return uint64(sort.Search(int(most/width), tooMuch)) * width
}

// offer returns how many of their free bytes some devices can use if each slot of a stripe gets
// perSlot bytes.
func (l Layout) offer(free []uint64, perSlot uint64) (sum uint64) {
	for _, n := range free {
		sum += min(n, perSlot*uint64(l.PerDevice))
	}
	return sum
}

func freeOf(devices []cfs.DeviceID, free map[cfs.DeviceID]uint64) []uint64 {
	list := make([]uint64, len(devices))
	for i, d := range devices {
		list[i] = free[d]
	}
	return list
}

// fill takes all the room that there is from free, and returns it.
func (l Layout) fill(free map[cfs.DeviceID]uint64) uint64 {
	room := l.Room(free)
	perSlot := room / uint64(l.Geometry.Total())
	for _, devices := range byNode(free) {
		offer := l.offer(freeOf(devices, free), perSlot)
		part := min(1, float64(perSlot*uint64(l.PerNode))/float64(max(offer, 1)))
		for _, d := range devices {
			free[d] -= min(free[d], uint64(part*float64(min(free[d], perSlot*uint64(l.PerDevice)))))
		}
	}
	return room
}

func byNode(free map[cfs.DeviceID]uint64) [][]cfs.DeviceID {
	nodes := map[cfs.NodeID][]cfs.DeviceID{}
	for d := range free {
		nodes[d.Node()] = append(nodes[d.Node()], d)
	}
	return slices.Collect(maps.Values(nodes))
}

// DataBytes converts bytes of shards to bytes of file data in full stripes.
func (l Layout) DataBytes(raw uint64) uint64 {
	if !l.OK() {
		return 0
	}
	return raw / uint64(l.Geometry.Total()) * uint64(l.Geometry.K)
}

// capacity returns the data that the layout stores on devices of equal size, in arbitrary units.
func (l Layout) capacity(devices []cfs.DeviceID) uint64 {
	const size = 60 << 20 // divisible by the width of every geometry
	free := make(map[cfs.DeviceID]uint64, len(devices))
	for _, d := range devices {
		free[d] = size
	}
	return l.DataBytes(l.Room(free))
}

// widest returns the layout with the most data shards that fits the devices.
func widest(devices []cfs.DeviceID, perDevice int, acrossNodes bool) Layout {
	for _, g := range [...]cfs.Geometry{cfs.Geo4p2, cfs.Geo3p2, cfs.Geo2p2, cfs.Geo1p2} {
		l := Layout{g, g.Total(), perDevice}
		if acrossNodes {
			l.PerNode = int(g.M)
		}
		if l.Fits(devices) {
			return l
		}
	}
	return Layout{}
}

// Best returns the layout for the devices that is no weaker than floor.
func Best(devices []cfs.DeviceID, floor cfs.Redundancy) Layout { return choose(devices, floor, false) }

// choose is Best. If spread is set, it shares devices only if nothing else fits.
func choose(devices []cfs.DeviceID, floor cfs.Redundancy, spread bool) Layout {
	if floor == cfs.RedundancyTwoDevices {
		return widest(devices, 1, true)
	}
	pick := func(acrossNodes bool) Layout {
		apart, shared := widest(devices, 1, acrossNodes), widest(devices, 2, acrossNodes)
		if apart.OK() && (spread || apart.Geometry == shared.Geometry || apart.capacity(devices) > shared.capacity(devices)) {
			return apart
		}
		return shared
	}
	acrossNodes := pick(true)
	if floor == cfs.RedundancyNode {
		return acrossNodes
	}
	// One small node beside a large one would limit the whole cluster to its size.
	if acrossDevices := pick(false); acrossDevices.OK() {
		if 2*acrossNodes.capacity(devices) >= acrossDevices.capacity(devices) {
			return acrossNodes
		}
		return acrossDevices
	}
	if floor == cfs.RedundancyNone && len(devices) > 0 {
		return Layout{cfs.Geo1p0, 1, 1}
	}
	return Layout{}
}

// Copies returns the layout for small stripes that goes with l: three copies on different devices.
// It may not fit the devices.
func (l Layout) Copies() Layout {
	switch {
	case l.Geometry.M == 0:
		return Layout{}
	case l.Protection().Nodes == 0:
		return Layout{cfs.Geo1p2, cfs.Geo1p2.Total(), 1}
	}
	return Layout{cfs.Geo1p2, int(cfs.Geo1p2.M), 1}
}
