package placement

import (
	"fmt"
	"maps"
	"slices"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/layout"
	"github.com/claudefs/claudefs/internal/units"
)

const (
	// restripeReserveParts is the fraction of the cluster, 1/restripeReserveParts, that must be free
	// after restriping, which writes each stripe before it frees the old one.
	restripeReserveParts = 32
	// maxShortageTries bounds the plans that FindShortage makes. Two or three are usual.
	maxShortageTries = 16
)

// Shortage is the space that the running rebuilds and drains lack.
type Shortage struct {
	Devices []cfs.DeviceID // whose jobs cannot finish, in order
	Bytes   uint64         // of device capacity; zero if everything fits
	// SlotBytes is the size of the largest slot that fits on no device. It is zero if the space is
	// needed only to rewrite data in a narrower layout.
	SlotBytes uint64
}

// String describes the space that is needed.
func (s Shortage) String() string {
	text := units.Format(s.Bytes) + " more space"
	if s.SlotBytes > 0 {
		text += fmt.Sprintf(", with room for a slot of %s on one device", units.Format(s.SlotBytes))
	}
	return text
}

// FindShortage plans the running rebuilds and drains to their end, and returns the space that they
// lack. It ignores the rebuilds that leave users a reserve (FindDeferral).
func FindShortage(m *cfs.Map, usage Usage) (s Shortage) {
	if !slices.ContainsFunc(m.Jobs, evacuates) {
		return s
	}
	if !slices.ContainsFunc(newCluster(m, usage).devices, func(d *device) bool { return d.evacuating() && !d.awaited }) {
		return s
	}
	c := planFills(m, usage)
	restriped, added := map[*group]bool{}, map[cfs.DeviceID]uint64{}
	var narrowing []cfs.DeviceID
	for v := range c.waitingSlots {
		if v.group.stripes > 0 && !v.source.awaited && !v.hasCandidate() {
			restriped[v.group], narrowing = true, append(narrowing, v.source.ID)
		}
	}
	// New devices change where the other slots go, so the plan is repeated with them.
	for next, try := c, 0; try < maxShortageTries; try++ {
		largest := next.addUnplaced(added)
		if largest == 0 {
			break
		}
		s.SlotBytes = max(s.SlotBytes, largest)
		next = planFills(withReplacements(m, added), usage)
	}
	for id, n := range added {
		s.Devices, s.Bytes = append(s.Devices, id), s.Bytes+n
	}
	if n := c.restripeShortage(restriped); n > 0 {
		s.Devices, s.Bytes = append(s.Devices, narrowing...), s.Bytes+n
	}
	slices.Sort(s.Devices)
	s.Devices = slices.Compact(s.Devices)
	return s
}

// addUnplaced adds the capacity that the slots without room need to the entries of their devices.
// It returns the size of the largest of those slots.
func (c *cluster) addUnplaced(need map[cfs.DeviceID]uint64) (largest uint64) {
	for v := range c.waitingSlots {
		if v.group.slotBytes > 0 && !v.source.awaited && v.hasCandidate() {
			n := v.group.slotBytes
			need[v.source.ID] += n + n/(headroomParts-1) + 1
			largest = max(largest, n)
		}
	}
	return largest
}

// withReplacements returns m with an additional device for each entry of capacity. It is on a new
// node in the failure domain of the entry's device.
func withReplacements(m *cfs.Map, capacity map[cfs.DeviceID]uint64) *cfs.Map {
	next := *m
	next.Nodes, next.Devices = slices.Clone(m.Nodes), slices.Clone(m.Devices)
	domain := map[cfs.NodeID]string{}
	for _, n := range m.Nodes {
		domain[n.ID] = n.Domain
	}
	id := cfs.NodeID(0)
	for _, old := range slices.Sorted(maps.Keys(capacity)) {
		for taken := true; taken; {
			id--
			_, taken = domain[id]
		}
		next.Nodes = append(next.Nodes, cfs.Node{ID: id, State: cfs.StateUp, Domain: domain[old.Node()]})
		next.Devices = append(next.Devices, cfs.Device{ID: cfs.MakeDeviceID(id, 0), State: cfs.StateUp, Capacity: capacity[old]})
	}
	return &next
}

// restripeShortage returns the device capacity that is missing to rewrite the data of groups on
// the devices that stay.
func (c *cluster) restripeShortage(groups map[*group]bool) uint64 {
	if len(groups) == 0 {
		return 0
	}
	var staying []cfs.DeviceID
	for _, d := range c.devices {
		if !d.Leaving() {
			staying = append(staying, d.ID)
		}
	}
	l := layout.Best(staying, c.m.Settings.Redundancy)
	if !l.OK() {
		return 0 // Devices are missing, not space.
	}
	total, free := c.space(groups)
	need := total / restripeReserveParts
	for g := range groups {
		need += g.slotBytes * uint64(g.Geometry.K)
	}
	return (need - min(need, free)) * uint64(l.Geometry.Total()) / uint64(l.Geometry.K)
}

// DrainShortage returns the space that would be missing if the devices were drained as well. It is
// zero if that adds nothing to the shortage of the jobs that are already running.
func DrainShortage(m *cfs.Map, usage Usage, ids ...cfs.DeviceID) Shortage {
	next := *m
	next.Devices = slices.Clone(m.Devices)
	next.Jobs = slices.DeleteFunc(slices.Clone(m.Jobs), func(j cfs.Job) bool { return slices.Contains(ids, j.Device) })
	for i := range next.Devices {
		if d := &next.Devices[i]; slices.Contains(ids, d.ID) {
			d.Draining = true
			next.Jobs = append(next.Jobs, cfs.Job{Device: d.ID, Kind: cfs.JobDrain, State: cfs.JobRunning})
		}
	}
	if s := FindShortage(&next, usage); s.Bytes > FindShortage(m, usage).Bytes {
		return s
	}
	return Shortage{}
}
