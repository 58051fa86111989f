package placement

import (
	"cmp"
	"maps"
	"slices"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/layout"
)

// WithStopped returns a copy of m in which some devices are down.
func WithStopped(m *cfs.Map, stopped func(cfs.DeviceID) bool) *cfs.Map {
	out := *m
	out.Devices = slices.Clone(m.Devices)
	for i, d := range out.Devices {
		if stopped(d.ID) {
			out.Devices[i].State = max(d.State, cfs.StateDown)
		}
	}
	return &out
}

// eachGroup calls fn with each group, and the working device of each of its complete slots. fn
// may reorder that list, and must not keep it.
func eachGroup(m *cfs.Map, fn func(g *cfs.PG, complete []cfs.DeviceID)) {
	works := map[cfs.DeviceID]bool{}
	for _, d := range m.Devices {
		works[d.ID] = d.State < cfs.StateDown
	}
	var complete []cfs.DeviceID
	for i := range m.Groups {
		complete = complete[:0]
		for _, slot := range m.Groups[i].Slots {
			if id := cmp.Or(slot.Source, slot.Device); works[id] {
				complete = append(complete, id)
			}
		}
		fn(&m.Groups[i], complete)
	}
}

// UnreadableBytes returns the file data in the groups that have too few complete slots on working
// devices.
func UnreadableBytes(m *cfs.Map, usage Usage) (n uint64) {
	eachGroup(m, func(g *cfs.PG, complete []cfs.DeviceID) {
		if len(complete) < int(g.Geometry.K) {
			n += usage(g.ID).RawBytes / uint64(g.Geometry.Total()) * uint64(g.Geometry.K)
		}
	})
	return n
}

// Margin returns how many more nodes, or else devices, can fail before data is unreadable or writes
// are blocked. It is at most what the layout promises, and ignores the quorum.
func Margin(m *cfs.Map, usage Usage) cfs.Protection {
	target := layout.Target(m)
	if !target.OK() {
		return cfs.Protection{}
	}
	p := target.Protection()
	eachGroup(m, func(g *cfs.PG, complete []cfs.DeviceID) {
		if usage(g.ID).Stripes == 0 {
			return
		}
		slices.Sort(complete)
		spare := len(complete) - int(g.Geometry.K)
		p.Nodes = min(p.Nodes, losable(complete, spare, func(a, b cfs.DeviceID) bool { return a.Node() == b.Node() }))
		p.Devices = min(p.Devices, losable(complete, spare, func(a, b cfs.DeviceID) bool { return a == b }))
	})
	return limitToWritable(m, p)
}

// losable returns how many of the largest holders have at most spare slots together. devices
// is sorted, and has an element for each slot.
func losable(devices []cfs.DeviceID, spare int, sameHolder func(a, b cfs.DeviceID) bool) (n int) {
	slots := make([]int, 0, 8)
	for i, id := range devices {
		if i == 0 || !sameHolder(devices[i-1], id) {
			slots = append(slots, 0)
		}
		slots[len(slots)-1]++
	}
	slices.Sort(slots)
	for _, held := range slices.Backward(slots) {
		if spare -= held; spare >= 0 {
			n++
		}
	}
	return n
}

// limitToWritable lowers p until writes survive it. The worst nodes to lose are the largest, and
// the worst devices are those of the smallest nodes.
func limitToWritable(m *cfs.Map, p cfs.Protection) cfs.Protection {
	usable := map[cfs.NodeID][]cfs.DeviceID{}
	for _, d := range m.Devices {
		if d.Usable() {
			usable[d.ID.Node()] = append(usable[d.ID.Node()], d.ID)
		}
	}
	nodes := slices.SortedFunc(maps.Values(usable), func(a, b []cfs.DeviceID) int { return cmp.Or(len(a)-len(b), slices.Compare(a, b)) })
	blocks := func(lost []cfs.DeviceID) bool {
		return layout.Blocked(WithStopped(m, func(id cfs.DeviceID) bool { return slices.Contains(lost, id) })) != ""
	}
	for p.Nodes > 0 && blocks(slices.Concat(nodes[max(len(nodes)-p.Nodes, 0):]...)) {
		p.Nodes--
	}
	for devices := slices.Concat(nodes...); p.Devices > 0 && blocks(devices[:min(p.Devices, len(devices))]); {
		p.Devices--
	}
	return p
}
