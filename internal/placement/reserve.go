package placement

import (
	"slices"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/layout"
)

// A device that is down usually returns with its data, and rebuilding it can take all free space.
// Its rebuild therefore leaves users a reserve (layout.Reserve), which its job records. Removing
// the device declares it lost, and lifts that limit for its slots.
//
// Devices can also hold the old copies of moved slots when the rebuild begins. The space that their
// deletion frees is divided as if it had been free then.

// largeSlotLoad is the share of a device above which a slot is too large to be placed evenly. The
// slots of a ring are, and scattered ones are not.
const largeSlotLoad = 1.0 / 32

// capacities are sums over the devices, in bytes of shards.
type capacities struct {
	installed uint64 // not removed
	remaining uint64 // neither leaving nor awaited
	free      uint64 // on the remaining devices, when all fills are complete
	excess    uint64 // on the same: headers, and shards that await deletion
}

func (c *cluster) capacities() (s capacities) {
	for _, d := range c.devices {
		if !d.Draining {
			s.installed += d.Capacity
		}
		if d.remains() {
			s.remaining += d.Capacity
			s.free += d.free()
			s.excess += d.unplanned() - d.free()
		}
	}
	return s
}

// remains reports whether the device is neither leaving nor awaited.
func (d *device) remains() bool { return !d.Leaving() && !d.awaited }

// limited reports whether a job is an unfinished rebuild that the reserve applies to.
func (d *device) limited(j *cfs.Job) bool {
	return d.awaited && j != nil && j.Kind == cfs.JobRebuild && j.State <= cfs.JobPaused
}

// startingReserve returns the reserve that a rebuild records if it starts now. It is zero below
// the feature level that stores it.
func (c *cluster) startingReserve() cfs.Reserve {
	s := c.capacities()
	if c.m.Level < cfs.LevelContainment || s.remaining == 0 {
		return cfs.Reserve{}
	}
	// The devices of a server or rack are not all marked out at once. If each took a quarter of what
	// the earlier ones have left, nothing would remain. So only a further failure starts afresh.
	for _, d := range c.devices {
		if d.limited(d.job) && d.job.Reserve.Recorded() && d.job.Reserve.CapacityBytes <= s.remaining {
			return d.job.Reserve
		}
	}
	r := cfs.Reserve{FreeBytes: layout.Reserve(s.free, s.installed), CapacityBytes: s.remaining}
	if c.m.Level >= cfs.LevelSafeguards {
		r.ExcessBytes = s.excess
	}
	return r
}

// reserve is the free space that rebuilds leave to users, shared evenly by the remaining devices.
// The zero value limits no device.
type reserve struct {
	bytes  uint64
	share  float64 // of each remaining device's capacity
	budget uint64  // free bytes above the reserve
	grown  bool    // devices have been added or have returned since a rebuild began
}

// newReserve returns the smallest reserve of the rebuilds. They all share it, so that the weakest
// groups go first whichever device they have lost.
func (c *cluster) newReserve() reserve {
	s := c.capacities()
	r := reserve{bytes: s.installed / layout.ReserveParts}
	for _, d := range c.devices {
		if d.limited(d.job) && d.job.Reserve.Recorded() {
			recorded := d.job.Reserve
			deleted := recorded.ExcessBytes - min(recorded.ExcessBytes, s.excess)
			r.bytes = min(r.bytes, recorded.FreeBytes+layout.ReservedPart(deleted))
			r.grown = r.grown || s.remaining > recorded.CapacityBytes
		}
	}
	r.share, r.budget = float64(r.bytes)/float64(max(s.remaining, 1)), s.free-min(s.free, r.bytes)
	return r
}

// allows reports whether a device may take n bytes. Each device keeps its share of the reserve,
// because writers cannot use free space that only a few devices have.
func (r *reserve) allows(d *device, n uint64) bool {
	if r.bytes == 0 {
		return true
	}
	if d.share(d.free()) <= r.share || !r.keepsShare(d, n) {
		return false
	}
	// A replacement is filled even if users have taken their reserve.
	return n <= r.budget || r.grown && (d.planned == 0 || d.rebalancing())
}

// keepsShare reports whether a device still has its share, less one small slot, after n more bytes.
func (r *reserve) keepsShare(d *device, n uint64) bool {
	return d.share(d.free())-d.share(n) >= r.share-largeSlotLoad
}

// take subtracts n bytes from the budget.
func (r *reserve) take(n uint64) { r.budget -= min(r.budget, n) }

// affordableRewrites returns the groups that only the restriper can repair while their devices are
// awaited, because their geometry no longer fits or their slots are too large. It takes the weakest
// first, as far as the reserve allows.
func (c *cluster) affordableRewrites() map[*group]bool {
	if !slices.ContainsFunc(c.devices, func(d *device) bool { return d.awaited && d.evacuating() }) {
		return nil
	}
	l, writable := layout.Current(c.m)
	if !l.OK() {
		return nil
	}
	r, groups, taken := c.newReserve(), map[*group]bool{}, map[*device]uint64{}
	// Scattered groups avoid full devices, but a ring writes equally to all.
	var ring []*device
	if !c.scattered {
		ring = c.lookup(writable)
	}
	for _, s := range c.repairOrder() {
		g := s.group
		if groups[g] || !c.needsTarget(g, s.slot) {
			continue
		}
		v := c.vacate(g, s.slot)
		written := g.slotBytes * uint64(g.Geometry.K) * uint64(l.Geometry.Total()) / uint64(l.Geometry.K)
		growth := g.net(written, (*device).remains)
		if !v.source.awaited || growth > r.budget {
			continue
		}
		if v.hasCandidate() && (v.source.share(g.slotBytes) <= largeSlotLoad || v.target(&r) != nil) {
			continue
		}
		growthOf := func(d *device) uint64 {
			return g.net(written/uint64(len(ring)), func(o *device) bool { return o == d })
		}
		if slices.ContainsFunc(ring, func(d *device) bool { return growthOf(d) > 0 && !r.keepsShare(d, taken[d]+growthOf(d)) }) {
			continue
		}
		for _, d := range ring {
			taken[d] += growthOf(d)
		}
		r.take(growth)
		groups[g] = true
	}
	return groups
}

// net returns how much the matching devices grow if a rewrite of g puts so many bytes on them.
func (g *group) net(written uint64, matches func(*device) bool) uint64 {
	for _, d := range g.on {
		if matches(d) {
			written -= min(written, g.slotBytes)
		}
	}
	return written
}
