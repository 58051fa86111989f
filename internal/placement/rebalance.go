package placement

import (
	"cmp"
	"slices"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/layout"
)

// Loads are shares of a device's capacity.
const (
	// MaxRebalancing bounds the slots that are being rebalanced: in all for a ring, and onto each
	// device for scattered groups.
	MaxRebalancing = 4
	// RebalanceSpread is the difference in load above which a slot of a ring moves.
	RebalanceSpread = 0.10
	// newDeviceLoad is the highest load at which a device of a ring gets a rebalance job.
	newDeviceLoad = 0.02
	// scatteredSpread replaces RebalanceSpread for scattered groups, whose slots are smaller.
	scatteredSpread = 0.02
	// maxDeviation is the distance from the mean load at which scattered groups are rebalanced.
	maxDeviation = 0.04
	// minWritableMove is the least load of a writable slot that may move. Without it, a device that
	// only large slots could fill would take every new write, and its job would never end.
	minWritableMove = 1.0 / 4096
)

// move is one step of rebalancing.
type move struct {
	group int // index in the map
	slot  int
	to    *device
	bytes uint64
}

// PlanRebalance returns the moves (cfs.OpSetGroups) that running rebalance jobs should start now,
// or nil.
func PlanRebalance(m *cfs.Map, usage Usage) []cfs.PG {
	if !slices.ContainsFunc(m.Jobs, func(j cfs.Job) bool { return j.Kind == cfs.JobRebalance && j.State == cfs.JobRunning }) {
		return nil
	}
	c := newCluster(m, usage)
	total, onto := 0, map[cfs.DeviceID]int{}
	for _, g := range c.groups {
		for _, s := range g.Slots {
			if s.Filling && !c.device(s.Source).Leaving() {
				total++
				onto[s.Device]++
			}
		}
	}
	var change []cfs.PG
	seen := map[int]bool{} // A later move in a group may depend on the first.
	for _, mv := range c.planMoves(0) {
		first := !seen[mv.group]
		seen[mv.group] = true
		moving := total
		if c.scattered {
			moving = onto[mv.to.ID]
		}
		if !first || moving >= MaxRebalancing || !mv.to.rebalancing() || !mv.to.jobIs(cfs.JobRunning) {
			continue
		}
		g := m.Groups[mv.group]
		if c.mustWait(&g, mv) {
			continue
		}
		g.Slots, g.Writable = slices.Clone(g.Slots), false
		g.Slots[mv.slot] = c.groups[mv.group].Slots[mv.slot]
		change = append(change, g)
		total++
		onto[mv.to.ID]++
	}
	return c.checked(change)
}

// mustWait reports whether a move takes a place in a failure domain that another slot of the group
// has not finished leaving. If the move completed first, the domain would hold more than M shards.
func (c *cluster) mustWait(g *cfs.PG, mv move) bool {
	staying, leaving := 0, 0
	for i, s := range g.Slots {
		switch source := c.byID[s.Source]; {
		case i == mv.slot:
		case c.device(s.Device).domain == mv.to.domain:
			staying++
		case source != nil && source.domain == mv.to.domain && source.State != cfs.StateOut:
			leaving++
		}
	}
	return leaving > 0 && staying+leaving >= int(g.Geometry.M)
}

// planMoves plans rebalancing to its end, and applies the moves to c. Slots move to the devices
// that have a rebalance job or should get one, and to the device extra.
func (c *cluster) planMoves(extra cfs.DeviceID) []move {
	moves := c.repairDomains()
	underfull := c.underfull()
	var receivers []*device
	for _, d := range c.devices {
		if d.available() && (d.ID == extra || d.rebalancing() || underfull(d)) {
			receivers = append(receivers, d)
		}
	}
	if len(receivers) == 0 {
		return moves
	}
	return append(moves, c.level(receivers)...)
}

// idle reports whether the device may get a rebalance job. A cancelled job prevents that.
func (d *device) idle() bool { return d.job == nil || d.job.State == cfs.JobDone }

// underfull returns a function that reports whether a device should get a rebalance job.
func (c *cluster) underfull() func(*device) bool {
	if !c.scattered {
		return func(d *device) bool {
			// A device that returns during its rebuild has lost only some of its slots.
			returned := d.job != nil && d.job.Kind == cfs.JobRebuild
			return d.idle() && (returned || (d.job == nil || d.job.Kind != cfs.JobRebalance) && d.load() <= newDeviceLoad)
		}
	}
	var all device
	highest := 0.0
	for _, d := range c.devices {
		if !d.Leaving() {
			all.Capacity, all.planned = all.Capacity+d.Capacity, all.planned+d.planned
			highest = max(highest, d.load())
		}
	}
	below := all.load() - maxDeviation
	if highest > all.load()+maxDeviation {
		below = all.load()
	}
	return func(d *device) bool { return d.idle() && d.load() < below }
}

// movable reports whether rebalancing may move a slot. The writable groups of a ring are fixed.
func (c *cluster) movable(g *group, i int) bool {
	d := g.on[i]
	if g.Writable && (!c.scattered || d.share(g.slotBytes) < minWritableMove) {
		return false
	}
	return g.slotBytes > 0 && !g.Slots[i].Filling && d.State == cfs.StateUp && !d.Leaving()
}

// repairDomains moves slots out of failure domains that have more than M of a group. It does
// nothing while a rebalance job is paused, because other devices would take over that job's work.
func (c *cluster) repairDomains() (moves []move) {
	if !c.scattered || slices.ContainsFunc(c.devices, func(d *device) bool { return d.rebalancing() && d.jobIs(cfs.JobPaused) }) {
		return nil
	}
	receivers := slices.DeleteFunc(slices.Clone(c.devices), func(d *device) bool { return !d.available() })
	possible := map[cfs.Geometry]bool{}
	for at, g := range c.groups {
		for i := range g.Slots {
			if !g.crowded(i) || !c.movable(g, i) {
				continue
			}
			if _, known := possible[g.Geometry]; !known {
				m := int(g.Geometry.M)
				possible[g.Geometry] = rule{Layout: layout.Layout{Geometry: g.Geometry, PerNode: m, PerDevice: m}, perDomain: m}.fits(receivers)
			}
			if !possible[g.Geometry] {
				break
			}
			v := c.vacate(g, i)
			to, r := v.best(func(d *device) bool { return d.available() && (d.idle() || d.rebalancing()) && d.hasRoom(g.slotBytes) })
			if to != nil && r.excess == 0 {
				c.setSlot(g, i, v.filling(to))
				moves = append(moves, move{at, i, to, g.slotBytes})
			}
		}
	}
	return moves
}

// leveller moves slots from the fullest devices to the emptiest receiver.
type leveller struct {
	c       *cluster
	spread  float64
	sources []*device          // the fullest first
	slots   [][]move           // by device index: its movable slots, the largest first
	barren  map[*device][]bool // by receiver and device index: no slot can move between the two
}

// level plans the moves that bring the receivers to the load of the other devices.
func (c *cluster) level(receivers []*device) (moves []move) {
	l := &leveller{c: c, spread: RebalanceSpread, sources: slices.Clone(c.devices)}
	if c.scattered {
		l.spread = scatteredSpread
	}
	l.slots, l.barren = make([][]move, len(c.devices)), map[*device][]bool{}
	for at, g := range c.groups {
		for i, d := range g.on {
			if c.movable(g, i) {
				l.slots[d.index] = append(l.slots[d.index], move{group: at, slot: i, bytes: g.slotBytes})
			}
		}
	}
	for _, slots := range l.slots {
		slices.SortStableFunc(slots, func(a, b move) int { return cmp.Compare(b.bytes, a.bytes) })
	}
	for _, d := range receivers {
		l.barren[d] = make([]bool, len(c.devices))
	}
	slices.SortFunc(l.sources, fullerFirst)
	for len(receivers) > 0 {
		to := slices.MinFunc(receivers, func(a, b *device) int { return cmp.Compare(a.load(), b.load()) })
		if mv, ok := l.moveTo(to); ok {
			moves = append(moves, mv)
		} else {
			receivers = slices.DeleteFunc(receivers, func(d *device) bool { return d == to })
		}
	}
	return moves
}

func fullerFirst(a, b *device) int { return cmp.Or(cmp.Compare(b.load(), a.load()), a.index-b.index) }

// moveTo moves one slot to a device, from the fullest device that has a suitable one.
func (l *leveller) moveTo(to *device) (move, bool) {
	barren := l.barren[to]
	for _, from := range l.sources {
		if from.load()-to.load() <= l.spread {
			break
		}
		if barren[from.index] {
			continue
		}
		slots := l.slots[from.index]
		at := slices.IndexFunc(slots, func(mv move) bool { return l.improves(mv, from, to) })
		if at < 0 {
			barren[from.index] = true
			continue
		}
		mv := slots[at]
		mv.to = to
		l.slots[from.index] = slices.Delete(slots, at, at+1)
		l.sources = slices.DeleteFunc(l.sources, func(d *device) bool { return d == from || d == to })
		l.c.setSlot(l.c.groups[mv.group], mv.slot, cfs.Slot{Device: to.ID, Filling: true, Source: from.ID})
		for _, d := range [...]*device{from, to} {
			i, _ := slices.BinarySearchFunc(l.sources, d, fullerFirst)
			l.sources = slices.Insert(l.sources, i, d)
		}
		return mv, true
	}
	return move{}, false
}

// improves reports whether a slot fits on to, leaves from the fuller of the two, and keeps its
// group as widely spread.
func (l *leveller) improves(mv move, from, to *device) bool {
	if !to.hasRoom(mv.bytes) || to.share(to.planned+mv.bytes) > from.share(from.planned-mv.bytes) {
		return false
	}
	g := l.c.groups[mv.group]
	v := vacancy{group: g, slot: mv.slot}
	hadInDomain, hadOnNode, _ := v.neighbours(from)
	inDomain, onNode, _ := v.neighbours(to)
	if onNode > hadOnNode {
		return false
	}
	if inDomain > hadInDomain && (inDomain >= int(g.Geometry.M) || !l.c.spreadOf(g.Geometry).allows(to.domain, inDomain)) {
		return false
	}
	v = l.c.vacate(g, mv.slot)
	return v.admits(to)
}
