package placement

import (
	"cmp"
	"slices"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/layout"
)

// planFills finds devices for the slots of leaving devices. It undoes the moves of rebalance jobs
// if that leaves fewer slots waiting: a replacement device starts to rebalance before the drain of
// the old one begins.
func planFills(m *cfs.Map, usage Usage) *cluster {
	c := newCluster(m, usage)
	c.assignSlots()
	if !slices.ContainsFunc(c.devices, (*device).rebalancing) {
		return c
	}
	waiting := c.countWaiting()
	if waiting == 0 {
		return c
	}
	other := newCluster(m, usage)
	other.undoRebalancing = true
	if other.assignSlots(); other.countWaiting() < waiting {
		return other
	}
	return c
}

// assignSlots changes the slots that need it, the most urgent first. It repeats, because one change
// may make room for another.
func (c *cluster) assignSlots() {
	for changed := true; changed; {
		changed = false
		order, r := c.repairOrder(), c.newReserve()
		for _, s := range order { // These take their space in any case.
			if s.urgency != urgencyReturn && !c.holder(s.group, s.slot).awaited {
				r.take(s.group.slotBytes)
			}
		}
		for _, s := range order {
			g, i := s.group, s.slot
			if next := c.nextSlot(g, i, &r); next != g.Slots[i] {
				c.setSlot(g, i, next)
				changed = true
			}
		}
	}
}

// nextSlot returns what a slot of repairOrder should become. It charges the slots of awaited
// devices to r.
func (c *cluster) nextSlot(g *group, i int, r *reserve) cfs.Slot {
	s, d, v := g.Slots[i], g.on[i], c.vacate(g, i)
	limit := &reserve{}
	switch {
	case s.Filling && !v.source.Leaving():
		if d.rebalancing() && d.canFinish() && !c.undoRebalancing {
			return s
		}
		if v.keepsSpread(v.source) {
			return cfs.Slot{Device: s.Source}
		}
		if d.canFinish() {
			return s
		}
	case !c.needsTarget(g, i):
		// The devices of a rack are not all marked out at once. Stronger groups must leave this
		// slot its space.
		r.take(g.slotBytes)
		return s
	case v.source.awaited && g.slotBytes > r.budget && !r.grown:
		return s // This only saves the search.
	case v.source.awaited:
		limit = r
	}
	to := v.target(limit)
	if to == nil {
		return s
	}
	limit.take(g.slotBytes)
	return v.filling(to)
}

// canFinish reports whether the device can complete the fills that it has begun. A device that is
// marked full because those fills take its last space goes on, so that their progress is not lost.
func (d *device) canFinish() bool {
	justFits := d.planned <= d.Capacity && !layout.WorthNarrowing(d.Capacity-min(d.occupied, d.Capacity), d.Capacity)
	return d.State != 0 && !d.Leaving() && (!d.Full || justFits)
}

// needsTarget reports whether a slot belongs to a running rebuild or drain, and no device is
// filling it.
func (c *cluster) needsTarget(g *group, i int) bool {
	if s := g.Slots[i]; s.Filling {
		return !g.on[i].canFinish() && c.device(s.Source).evacuating()
	}
	return g.on[i].evacuating()
}

// waitingSlots yields the slots that need a target.
func (c *cluster) waitingSlots(yield func(vacancy) bool) {
	for _, g := range c.groups {
		for i := range g.Slots {
			if c.needsTarget(g, i) && !yield(c.vacate(g, i)) {
				return
			}
		}
	}
}

// countWaiting returns the number of slots that have data and need a target.
func (c *cluster) countWaiting() (n int) {
	for v := range c.waitingSlots {
		if v.group.stripes > 0 {
			n++
		}
	}
	return n
}

// vacancy is a slot for which a device is sought.
type vacancy struct {
	c      *cluster
	group  *group
	slot   int
	source *device // has the shards, unless it is lost
	// The most slots of the group that a node and a device may have.
	perNode, perDevice int
}

func (c *cluster) vacate(g *group, i int) vacancy {
	v := vacancy{c: c, group: g, slot: i, source: c.holder(g, i)}
	v.perNode, v.perDevice = g.original.Crowding()
	v.perNode = max(v.perNode, int(g.Geometry.M))
	for _, s := range g.original.Slots {
		if s.Filling {
			v.perDevice = max(v.perDevice, slotsUsing(g.original.Slots, s.Source))
		}
	}
	return v
}

// slotsUsing counts the slots that are on a device or are being filled from it.
func slotsUsing(slots []cfs.Slot, id cfs.DeviceID) (n int) {
	for _, s := range slots {
		if s.Device == id || s.Source == id {
			n++
		}
	}
	return n
}

// filling returns the slot as it moves to a device.
func (v *vacancy) filling(to *device) cfs.Slot {
	return cfs.Slot{Device: to.ID, Filling: true, Source: v.source.ID}
}

// neighbours counts the group's other slots in the domain of d, on its node, and on d itself.
func (v *vacancy) neighbours(d *device) (inDomain, onNode, onDevice int) {
	for i, o := range v.group.on {
		if i == v.slot {
			continue
		}
		if o.domain == d.domain {
			inDomain++
		}
		if o.ID.Node() == d.ID.Node() {
			onNode++
		}
		if o == d || v.group.Slots[i].Source == d.ID {
			onDevice++
		}
	}
	return inDomain, onNode, onDevice
}

// keepsSpread reports whether the group survives the same node and device failures with the slot
// on d.
func (v *vacancy) keepsSpread(d *device) bool {
	_, onNode, onDevice := v.neighbours(d)
	return onDevice < v.perDevice && onNode < v.perNode
}

// admits reports whether the slot may move to d, apart from space and failure domains.
func (v *vacancy) admits(d *device) bool {
	return d != v.source && v.keepsSpread(d) && !v.blockedByPause(d)
}

// blockedByPause reports whether d is filling an earlier slot of the group for a paused job. A
// device fills the slots of a group in order.
func (v *vacancy) blockedByPause(d *device) bool {
	return slices.ContainsFunc(v.group.Slots[:v.slot], func(s cfs.Slot) bool {
		return s.Filling && s.Device == d.ID && (d.jobIs(cfs.JobPaused) || v.c.device(s.Source).jobIs(cfs.JobPaused))
	})
}

// rank orders the devices that could take a slot. Lower is better.
type rank struct {
	crowding
	burden
}

// crowding is the part of a rank that depends on the group's other slots. Zero is best.
type crowding struct {
	excess           int // slots above M in the failure domain
	interim          int // like excess, with the shards that drains have yet to move out
	onNode, onDevice int
	thick            int // 1 if the failure domain would have more slots than its capacity needs
}

// burden is the part of a rank that depends only on the device.
type burden struct {
	incoming int
	load     float64
	slots    int
}

func (v *vacancy) crowding(d *device, s spread) crowding {
	inDomain, onNode, onDevice := v.neighbours(d)
	over := inDomain + 1 - max(int(v.group.Geometry.M), 1)
	c := crowding{excess: max(0, over), interim: max(0, over+v.drainingFrom(d.domain)), onNode: onNode, onDevice: onDevice}
	if !s.allows(d.domain, inDomain) {
		c.thick = 1
	}
	return c
}

func (v *vacancy) burden(d *device) burden {
	b := burden{load: d.load(), slots: d.slots}
	// A rebuild ends soonest if as many devices as possible share it.
	if v.c.scattered && v.source.State == cfs.StateOut {
		b.incoming = d.incoming
	}
	return b
}

// drainingFrom counts the group's other slots that a drain is moving out of a failure domain.
func (v *vacancy) drainingFrom(domain int) (n int) {
	for i, s := range v.group.Slots {
		if i == v.slot || !s.Filling || v.group.on[i].domain == domain {
			continue
		}
		if from := v.c.device(s.Source); from.domain == domain && from.Draining && from.State != cfs.StateOut {
			n++
		}
	}
	return n
}

func (b burden) less(o burden) bool {
	switch {
	case b.incoming != o.incoming:
		return b.incoming < o.incoming
	case b.load != o.load:
		return b.load < o.load
	}
	return b.slots < o.slots
}

func (r rank) less(o rank) bool {
	if r.crowding == o.crowding {
		return r.burden.less(o.burden)
	}
	return cmp.Or(r.excess-o.excess, r.interim-o.interim, r.onNode-o.onNode, r.onDevice-o.onDevice, r.thick-o.thick) < 0
}

// best returns the device of the lowest rank among those that the slot may move to and that accept
// allows, or nil.
func (v *vacancy) best(accept func(*device) bool) (best *device, lowest rank) {
	s, uncrowded := v.c.spreadOf(v.group.Geometry), false
	for _, d := range v.c.devices {
		// In a large cluster, the cheap comparison rules out almost every device.
		b := v.burden(d)
		if uncrowded && !b.less(lowest.burden) || !accept(d) {
			continue
		}
		if r := (rank{v.crowding(d, s), b}); (best == nil || r.less(lowest)) && v.admits(d) {
			best, lowest, uncrowded = d, r, r.crowding == crowding{}
		}
	}
	return best, lowest
}

// target returns the device that should fill the slot, among those that r allows, or nil.
//
// Lack of space does not make a drain crowd a failure domain. It does so for a rebuild, because a
// shard in a crowded domain is better than none.
func (v *vacancy) target(r *reserve) *device {
	current := v.group.on[v.slot]
	to, rank := v.best(func(d *device) bool {
		return d != current && d.available() && d.hasRoom(v.group.slotBytes) && r.allows(d, v.group.slotBytes)
	})
	if to == nil || rank.excess == 0 || v.source.State == cfs.StateOut {
		return to
	}
	if _, ideal := v.best((*device).candidate); rank.excess == ideal.excess {
		return to
	}
	return nil
}

// candidate reports whether the device could fill slots if it had room.
func (d *device) candidate() bool { return d.nodeUp && !d.Leaving() && d.State != cfs.StateDown }

// hasCandidate reports whether an existing device could take the slot if it had room. If none
// could, the group's data must be rewritten in a narrower layout.
func (v *vacancy) hasCandidate() bool {
	return slices.ContainsFunc(v.c.devices, func(d *device) bool { return d.candidate() && v.admits(d) })
}
