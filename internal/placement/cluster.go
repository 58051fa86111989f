package placement

import (
	"cmp"
	"slices"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/layout"
)

const (
	// maxRingDevices is the size of the largest cluster that uses a ring.
	maxRingDevices = 8
	// headroomParts is the fraction of a device, 1/headroomParts, that a move must leave free. It
	// covers record headers, and keeps the device from being marked full (layout.Exhausted).
	headroomParts = 64
)

// Usage returns what a group holds.
type Usage = func(cfs.PGID) cfs.GroupUsage

// cluster is an indexed copy of a map, which a plan modifies.
type cluster struct {
	m         *cfs.Map
	devices   []*device // by ID
	byID      map[cfs.DeviceID]*device
	groups    []*group                // in the order of the map
	scattered bool                    // false for a ring
	labelled  bool                    // a node has a failure domain
	spreads   map[cfs.Geometry]spread // cache of spreadOf

	undoRebalancing bool // slots that rebalance jobs are moving return to their sources
}

// device is a device and the slots that the plan gives it.
type device struct {
	cfs.Device
	index  int      // in cluster.devices
	domain int      // equal for the devices of one failure domain
	nodeUp bool     // its node is up, and not even suspect
	job    *cfs.Job // nil if it has never had one
	// awaited is set if it is down or out and has not been removed, so it may return.
	awaited bool

	slots    int
	incoming int    // filling slots
	planned  uint64 // bytes that it holds when all fills are complete
	occupied uint64 // the most bytes of slots that it may hold until then
	// reported is Used plus the filling slots. It covers headers, and shards that await deletion.
	reported uint64
}

// group is a placement group as the plan leaves it.
type group struct {
	cfs.PG
	original  *cfs.PG
	on        []*device // of each slot
	stripes   uint64
	slotBytes uint64
}

func newCluster(m *cfs.Map, usage Usage) *cluster {
	c := &cluster{m: m, byID: make(map[cfs.DeviceID]*device, len(m.Devices)), spreads: map[cfs.Geometry]spread{}}
	c.indexDevices()
	slots := 0
	for i := range m.Groups {
		slots += len(m.Groups[i].Slots)
	}
	groups, on := make([]group, len(m.Groups)), make([]*device, slots)
	c.groups = make([]*group, len(groups))
	for i := range groups {
		pg, g := &m.Groups[i], &groups[i]
		u := usage(pg.ID)
		*g = group{PG: *pg, original: pg, on: on[:len(pg.Slots):len(pg.Slots)], stripes: u.Stripes}
		on = on[len(pg.Slots):]
		g.slotBytes = u.RawBytes / uint64(pg.Geometry.Total())
		for k, s := range pg.Slots {
			d := c.device(s.Device)
			g.on[k] = d
			d.slots++
			d.planned += g.slotBytes
			d.occupied += g.slotBytes
			if s.Filling {
				d.incoming++
				d.reported += g.slotBytes
				c.device(s.Source).occupied += g.slotBytes
			}
		}
		c.groups[i] = g
	}
	return c
}

func (c *cluster) indexDevices() {
	domains, up := domainNumbers(c.m), map[cfs.NodeID]bool{}
	for _, n := range c.m.Nodes {
		up[n.ID] = n.State == cfs.StateUp
		c.labelled = c.labelled || n.Domain != ""
	}
	for _, v := range c.m.Devices {
		d := &device{Device: v, reported: v.Used, domain: domains[v.ID.Node()], nodeUp: up[v.ID.Node()]}
		d.awaited = v.State >= cfs.StateDown && !v.Draining
		c.devices, c.byID[v.ID] = append(c.devices, d), d
	}
	slices.SortFunc(c.devices, func(a, b *device) int { return cmp.Compare(a.ID, b.ID) })
	for i, d := range c.devices {
		d.index = i
	}
	for i := range c.m.Jobs {
		c.device(c.m.Jobs[i].Device).job = &c.m.Jobs[i]
	}
	// Below the level, an older leader may take over and would replace all groups with a ring.
	c.scattered = c.m.Level >= cfs.LevelScale && (c.labelled || installed(c.m) > maxRingDevices)
}

// installed counts the devices that no administrator has removed. Removed devices stay in the map.
func installed(m *cfs.Map) (n int) {
	for i := range m.Devices {
		if !m.Devices[i].Draining {
			n++
		}
	}
	return n
}

// device returns a device. One that the map lacks is neither usable nor leaving.
func (c *cluster) device(id cfs.DeviceID) *device {
	if d := c.byID[id]; d != nil {
		return d
	}
	return &device{Device: cfs.Device{ID: id}}
}

// lookup returns the devices with the IDs.
func (c *cluster) lookup(ids []cfs.DeviceID) []*device {
	devices := make([]*device, len(ids))
	for i, id := range ids {
		devices[i] = c.device(id)
	}
	return devices
}

// setSlot changes a slot. A group with a filling slot takes no writes.
func (c *cluster) setSlot(g *group, i int, s cfs.Slot) {
	from, to := g.on[i], c.device(s.Device)
	from.slots--
	from.planned -= g.slotBytes
	if g.Slots[i].Filling {
		from.incoming--
		from.occupied -= g.slotBytes
		from.reported -= g.slotBytes
	}
	to.slots++
	to.planned += g.slotBytes
	if s.Filling {
		to.incoming++
		to.occupied += g.slotBytes
		to.reported += g.slotBytes
		g.Writable = false
	}
	g.Slots = slices.Clone(g.Slots)
	g.Slots[i], g.on[i] = s, to
}

// changedGroups returns the groups that differ from the map.
func (c *cluster) changedGroups() (changed []cfs.PG) {
	for _, g := range c.groups {
		if g.Writable != g.original.Writable || !slices.Equal(g.Slots, g.original.Slots) {
			changed = append(changed, g.PG)
		}
	}
	return changed
}

// space returns layout.Space for the planned groups, as if those in without were empty.
func (c *cluster) space(without map[*group]bool) (total, free uint64) {
	m := *c.m
	m.Groups = nil
	var usage []cfs.GroupUsage
	for _, g := range c.groups {
		if !without[g] {
			m.Groups = append(m.Groups, g.PG)
			usage = append(usage, cfs.GroupUsage{PG: g.ID, RawBytes: g.slotBytes * uint64(len(g.Slots))})
		}
	}
	return layout.Space(&m, usage)
}

// anyDown reports whether a device is down, and so may return with its groups.
func (c *cluster) anyDown() bool {
	return slices.ContainsFunc(c.devices, func(d *device) bool { return d.State == cfs.StateDown })
}

// share returns n bytes as a share of the device's capacity.
func (d *device) share(n uint64) float64 {
	if d.Capacity == 0 {
		return 0
	}
	return float64(n) / float64(d.Capacity)
}

// load returns the share of the device's capacity that its slots take.
func (d *device) load() float64 { return d.share(d.planned) }

// free returns the bytes that are left when all fills are complete.
func (d *device) free() uint64 { return d.Capacity - min(d.Capacity, max(d.planned, d.reported)) }

// unplanned returns the bytes that its slots do not take. It is at least free.
func (d *device) unplanned() uint64 { return d.Capacity - min(d.Capacity, d.planned) }

// available reports whether the device can start to fill a slot.
func (d *device) available() bool { return d.nodeUp && d.Usable() }

// hasRoom reports whether n more bytes fit. A capacity of zero is unknown.
func (d *device) hasRoom(n uint64) bool {
	return d.Capacity == 0 || max(d.occupied, d.reported)+n <= d.Capacity-d.Capacity/headroomParts
}

// jobIs reports whether the device's job is in a state.
func (d *device) jobIs(s cfs.JobState) bool { return d.job != nil && d.job.State == s }

// rebalancing reports whether the device has a rebalance job that has not ended.
func (d *device) rebalancing() bool {
	return d.job != nil && d.job.Kind == cfs.JobRebalance && d.job.State <= cfs.JobPaused
}

// evacuating reports whether the device's slots should move elsewhere now.
func (d *device) evacuating() bool { return d.Leaving() && d.job != nil && evacuates(*d.job) }

// evacuates reports whether a job is a running rebuild or drain.
func evacuates(j cfs.Job) bool { return j.Kind != cfs.JobRebalance && j.State == cfs.JobRunning }

// Load returns the share of each device's capacity that its slots take.
func Load(m *cfs.Map, usage Usage) map[cfs.DeviceID]float64 {
	load := map[cfs.DeviceID]float64{}
	for _, d := range newCluster(m, usage).devices {
		load[d.ID] = d.load()
	}
	return load
}
