package placement

import (
	"cmp"
	"math/rand/v2"
	"slices"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/layout"
)

// Each device has a target number of writable slots, in proportion to its free space. Nothing
// changes while every device is near its target. A group takes writes until its slots reach a size
// limit, and again after it has shrunk. Existing groups are reopened before new ones are created.
const (
	// maxSlotsPerDevice is the number of full slots on a full device of the mean size. Half as many
	// are writable at a time.
	maxSlotsPerDevice = 96
	// slotBudget lowers that number in a cluster of more than 375 devices, down to
	// minSlotsPerDevice.
	slotBudget        = 36000
	minSlotsPerDevice = 12
	// minSlotLimit is the least size, in bytes, at which a slot is full.
	minSlotLimit = 64 << 20
	// MaxGroups bounds the map, which must fit in one message together with the groups' usage.
	MaxGroups = 24576

	// copiesShare scales the target for groups of three copies, which hold only small stripes.
	copiesShare = 0.25
	// outageShare scales the target for new groups while a device is down. Most groups that an
	// outage closes become writable again.
	outageShare = 0.125
	// minTarget is the least target of a mean device after scaling.
	minTarget = 3
	// Groups are opened if a device has less than lowWater times its target, and closed if it has
	// more than highWater times its target, plus highSlack.
	lowWater, highWater, highSlack = 0.75, 1.5, 2
)

func slotsPerDevice(devices int) int {
	return min(max(slotBudget/max(devices, 1), minSlotsPerDevice), maxSlotsPerDevice)
}

// maxSpareGroups bounds the groups that are neither writable nor full.
func maxSpareGroups(devices int) int { return devices * slotsPerDevice(devices) / 4 }

// slotLimits returns the slot size at which a group stops taking writes, and the size below which
// it may take them again.
func (c *cluster) slotLimits() (full, reopen uint64) {
	var capacity uint64
	n := 0
	for _, d := range c.devices {
		if !d.Leaving() {
			capacity, n = capacity+d.Capacity, n+1
		}
	}
	full = max(minSlotLimit, capacity/uint64(max(n, 1)*slotsPerDevice(n)))
	return full, full / 4 * 3
}

// surplusGroups returns the smallest spare groups beyond maxSpareGroups.
func (c *cluster) surplusGroups() []*group {
	if !c.scattered || c.anyDown() || slices.ContainsFunc(c.devices, func(d *device) bool { return d.awaited && d.planned > 0 }) {
		return nil
	}
	_, reopen := c.slotLimits()
	var spare []*group
	for _, g := range c.groups {
		if !g.Writable && g.slotBytes < reopen {
			spare = append(spare, g)
		}
	}
	slices.SortStableFunc(spare, bySize)
	return spare[:max(0, len(spare)-maxSpareGroups(installed(c.m)))]
}

func bySize(a, b *group) int { return cmp.Compare(a.slotBytes, b.slotBytes) }

// planScattered chooses the writable groups of each layout, and returns those that must be created.
func (c *cluster) planScattered(layouts []layout.Layout, ids []cfs.DeviceID) (created []cfs.PG) {
	for _, g := range c.groups {
		g.Writable = false
	}
	target := float64(min(len(ids), slotsPerDevice(installed(c.m))/2))
	for _, l := range layouts {
		if l.Fits(ids) {
			p := c.newPool(l, c.lookup(ids), max(target, minTarget))
			p.reopen(p.keep())
			created = append(created, p.create(MaxGroups-len(c.groups)-len(created))...)
		}
		target *= copiesShare
	}
	return created
}

// pool is the set of writable groups of one geometry.
type pool struct {
	c       *cluster
	rule    rule
	devices []*device // that take writes
	mean    float64   // target of a device with the mean free space
	groups  int       // writable
	// By device index. A device that takes no writes has the target 0.
	target []float64
	open   []int // writable slots
}

func (c *cluster) newPool(l layout.Layout, devices []*device, mean float64) *pool {
	p := &pool{c: c, rule: c.withSpread(newRule(l, devices), devices), devices: devices, mean: mean}
	p.target, p.open = make([]float64, len(c.devices)), make([]int, len(c.devices))
	// The second term keeps the targets steady when all devices are nearly full.
	weight := func(d *device) float64 {
		return float64(d.unplanned()) + float64(d.Capacity/headroomParts+1)
	}
	sum := 0.0
	for _, d := range devices {
		sum += weight(d)
	}
	for _, d := range devices {
		p.target[d.index] = mean * float64(len(devices)) * weight(d) / sum
	}
	return p
}

// eligible reports whether a group could take writes, apart from its size and its spread.
func (p *pool) eligible(g *group) bool {
	for i, d := range g.on {
		if g.Slots[i].Filling || d.State == 0 || p.target[d.index] == 0 {
			return false
		}
	}
	safe := p.rule
	safe.spread = spread{}
	return safe.holds(g) && p.c.m.Encryption.MayWrite(&g.PG)
}

// belowLimit reports whether d may have another writable slot, in addition to those in chosen.
func (p *pool) belowLimit(chosen []*device, d *device) bool {
	n := p.open[d.index] + 1
	for _, o := range chosen {
		if o == d {
			n++
		}
	}
	return float64(n) <= highWater*p.target[d.index]+highSlack
}

// add counts a writable group on the devices, unless that would exceed the limit of one of them.
func (p *pool) add(on []*device) bool {
	for i, d := range on {
		if !p.belowLimit(on[:i], d) {
			return false
		}
	}
	for _, d := range on {
		p.open[d.index]++
	}
	p.groups++
	return true
}

// starved reports whether a device is far below its scaled target.
func (p *pool) starved(scale float64) bool {
	return slices.ContainsFunc(p.devices, func(d *device) bool {
		return float64(p.open[d.index]) < lowWater*scale*p.target[d.index]
	})
}

// deficit returns how many writable slots d lacks for its scaled target.
func (p *pool) deficit(d *device, scale float64) float64 {
	return scale*p.target[d.index] - float64(p.open[d.index])
}

// wants reports whether a writable group on the devices would bring them closer to their targets.
func (p *pool) wants(on []*device, scale float64) bool {
	sum := 0.0
	for _, d := range on {
		sum += p.deficit(d, scale)
	}
	return len(on) > 0 && (p.groups == 0 || sum > float64(len(on))/2)
}

// keep leaves the writable groups writable where it can. It returns the other groups that could
// take writes.
func (p *pool) keep() (spare []*group) {
	full, reopen := p.c.slotLimits()
	mayClose := p.c.mayCloseAll()
	for _, g := range p.c.groups {
		switch {
		case g.Geometry != p.rule.Geometry || g.slotBytes >= full || !p.eligible(g):
		case !p.rule.holds(g):
			// It is safe, but less thinly spread than a new group. That is no reason to move data.
			g.Writable = g.original.Writable && g.stripes > 0 && !mayClose && p.add(g.on)
		case g.original.Writable && p.add(g.on):
			g.Writable = true
		case g.slotBytes < reopen:
			spare = append(spare, g)
		}
	}
	return spare
}

// mayCloseAll reports whether all writable groups could be closed without creating a surplus.
func (c *cluster) mayCloseAll() bool {
	_, reopen := c.slotLimits()
	small := 0
	for _, g := range c.groups {
		if g.stripes > 0 && g.slotBytes < reopen {
			small++
		}
	}
	return small <= maxSpareGroups(installed(c.m))
}

// reopen makes spare groups writable, the smallest first, if a device is starved.
func (p *pool) reopen(spare []*group) {
	if !p.starved(1) {
		return
	}
	slices.SortStableFunc(spare, bySize)
	for _, g := range spare {
		g.Writable = p.wants(g.on, 1) && p.add(g.on)
	}
}

// create returns up to limit new groups if a device is starved. It exceeds the limit only if no
// group would be writable.
func (p *pool) create(limit int) (created []cfs.PG) {
	scale := 1.0
	if p.c.anyDown() {
		scale = max(outageShare, minTarget/p.mean)
	}
	if !p.starved(scale) {
		return nil
	}
	rng := rand.New(rand.NewPCG(p.c.m.Version, uint64(p.rule.Geometry.K)))
	for len(created) < limit || p.groups == 0 {
		on := p.choose(scale, rng.Float64)
		if !p.wants(on, scale) { // Chance must not decide when to stop: the next plan would go on.
			on = p.choose(scale, func() float64 { return 0 })
		}
		if !p.wants(on, scale) || !p.add(on) {
			break
		}
		// Reads go to the first slots, so each device needs its share of them.
		rng.Shuffle(len(on), func(i, j int) { on[i], on[j] = on[j], on[i] })
		g := cfs.PG{Geometry: p.rule.Geometry, Writable: true}
		for _, d := range on {
			g.Slots = append(g.Slots, cfs.Slot{Device: d.ID})
		}
		created = append(created, g)
	}
	return created
}

// choose returns the devices for a new group, or nil: those with the largest deficit that the rule
// allows. jitter returns a number in [0, 1), which is added to each deficit to vary the choice.
func (p *pool) choose(scale float64, jitter func() float64) []*device {
	need := make([]float64, len(p.devices))
	for i, d := range p.devices {
		need[i] = p.deficit(d, scale) + jitter()
	}
	chosen := make([]*device, 0, p.rule.Geometry.Total())
	for len(chosen) < cap(chosen) {
		best := -1
		if lacking := p.rule.spread.lacking(chosen); len(lacking) >= cap(chosen)-len(chosen) {
			best = p.neediest(need, chosen, lacking)
		}
		if best < 0 {
			best = p.neediest(need, chosen, nil)
		}
		if best < 0 {
			return nil
		}
		need[best]--
		chosen = append(chosen, p.devices[best])
	}
	return chosen
}

// neediest returns the index of the device with the highest need that may join the chosen ones, or
// -1. If domains is not nil, the device must be in one of them.
func (p *pool) neediest(need []float64, chosen []*device, domains []int) int {
	best := -1
	for i, d := range p.devices {
		if best >= 0 && need[i] <= need[best] || domains != nil && !slices.Contains(domains, d.domain) {
			continue
		}
		if p.rule.allows(chosen, d) && p.belowLimit(chosen, d) {
			best = i
		}
	}
	return best
}
