package fsm

import (
	"cmp"
	"slices"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/layout"
	"github.com/claudefs/claudefs/internal/placement"
	"github.com/claudefs/claudefs/raftmeta/fsm/internal/schema"
)

// RestripePolicy is what the cluster's layout and free space make worth moving. Computing it reads
// a row for each placement group, so the leader uses it for many queries. It is immutable.
type RestripePolicy struct {
	// MapVersion is that of the states to which it applies.
	MapVersion uint64
	// Steady is set if only a change to a file or its stripes can make it worth restriping.
	Steady bool
	// KeepsPatches is set if a few small overwrites may stay inline. They give way well before small
	// files have to leave the metadata.
	KeepsPatches bool

	best        cfs.Geometry // of the full stripes that can be written now
	size        uint64       // of a window, in bytes; 0 if nothing can be written
	inlineFull  bool         // inline extents are to become fewer
	geometry    map[cfs.PGID]cfs.Geometry
	usage       map[cfs.PGID]cfs.GroupUsage
	stranded    map[cfs.PGID]bool    // a slot has to move and cannot: the data must
	absent      map[cfs.PGID]int     // slots on devices that are out and may return
	small       cfs.Geometry         // of the small stripes that can be written now
	lesser      map[cfs.PGID]bool    // new stripes would be safer, or as safe and smaller
	confined    map[cfs.PGID]bool    // narrow, and a wider stripe would need a device that has no room
	weakest     cfs.Protection       // of the writable groups
	degraded    bool                 // new stripes are less safe than with all devices up
	tolerated   uint64               // hundredths by which a window may exceed its ideal size
	spare       uint64               // bytes of file data that copies of retained stripes may take
	keySpare    uint64               // the same for stripes with an old key; at least spare
	cramped     bool                 // there is no room for windows to grow
	reclaimHeld bool                 // freed stripes are not deleted
	leave       map[cfs.PGID]urgency // the groups whose stripes should be relocated
}

// ReadRestripePolicy returns the policy for a state whose cluster map is m.
func ReadRestripePolicy(r Reader, m *cfs.Map) (*RestripePolicy, error) {
	t := inspect(r)
	return t.restripePolicy(m), t.Err()
}

// WindowPage is the result of RestripePolicy.Read.
type WindowPage struct {
	cfs.Answer
	// Waiting are the files that are worth restriping, now or once they are idle.
	Waiting []cfs.Ino
	// Unsteady is set if unchanged files may be worth it too.
	Unsteady bool
	Index    uint64 // of the log
	Inodes   uint64 // the counter of the next inode number
}

// Read answers a cfs.QueryRelocations or a cfs.QueryWindows. The latter reads only the given files,
// which are in order, unless they are nil.
func (p *RestripePolicy) Read(r Reader, q *cfs.Query, only []cfs.Ino) (*WindowPage, error) {
	t := newQuerier(r, q.Cred)
	page := &WindowPage{Unsteady: !p.Steady, Index: t.Counter(schema.Applied), Inodes: t.Counter(schema.NextIno)}
	if q.Kind == cfs.QueryRelocations {
		t.relocations(q, p, &page.Answer)
	} else {
		page.Waiting = t.windows(q, p, &page.Answer, only)
	}
	return page, t.Err()
}

func (qr *querier) restripePolicy(m *cfs.Map) *RestripePolicy {
	p, usage := &RestripePolicy{MapVersion: m.Version, geometry: map[cfs.PGID]cfs.Geometry{}}, qr.usage()
	p.usage = make(map[cfs.PGID]cfs.GroupUsage, len(usage))
	for _, u := range usage {
		p.usage[u.PG] = u
	}
	p.stranded = placement.Stranded(m, func(pg cfs.PGID) cfs.GroupUsage { return p.usage[pg] })
	p.absent = absentSlots(m)
	p.lesser = map[cfs.PGID]bool{}
	var weakest cfs.Protection
	detours := layout.Detours(m)
	for _, g := range m.Groups {
		p.geometry[g.ID], g.Writable = g.Geometry, g.Writable && !detours[g.ID]
		if g.Writable && g.Geometry == cfs.Geo1p2 {
			p.small = g.Geometry
		}
		if safety := g.Protection(); g.Writable && (p.best.K == 0 || safety.Less(weakest)) {
			weakest = safety
		}
		if g.Writable && g.Geometry.K > p.best.K {
			p.best = g.Geometry
		}
	}
	p.small, p.weakest = cmp.Or(p.small, p.best), weakest
	p.degraded = weakest.Less(layout.Target(m).Protection())
	total, free := layout.Space(m, usage)
	p.spare, p.keySpare = layout.Spare(free, total), layout.RotationSpare(m.Encryption, free, total)
	crowded := crowdedDevices(m, usage)
	p.confined = map[cfs.PGID]bool{}
	for _, g := range m.Groups {
		safety := g.Protection()
		narrower := g.Geometry.K < p.best.K && g.Geometry != cfs.Geo1p2
		p.confined[g.ID] = narrower && !spansAll(&g, crowded)
		p.lesser[g.ID] = safety.Less(weakest) && p.mayRewrite(g.Geometry) || narrower && !p.confined[g.ID] && !(p.degraded && weakest.Less(safety))
	}
	p.tolerated = max(leastTolerated, free/max((total-free)/(100*tolerance), 1))
	p.cramped = !layout.WorthNarrowing(free, total)
	p.size, p.reclaimHeld = uint64(p.best.MaxData()), m.Settings.ReclaimHeld
	inline, inlineLimit := qr.Counter(schema.InlineBytes), qr.config().InlineLimit()
	p.inlineFull, p.KeepsPatches = inline > inlineLimit/2, inline <= inlineLimit/4
	deferred := slices.ContainsFunc(usage, func(u cfs.GroupUsage) bool { return !p.mayRewrite(p.geometry[u.PG]) })
	p.Steady = p.size > 0 && !p.cramped && !deferred && !p.inlineFull && p.tolerated >= sparseRatio &&
		!slices.ContainsFunc(usage, func(u cfs.GroupUsage) bool { return p.lesser[u.PG] || p.stranded[u.PG] })
	if p.size > 0 && qr.features().volumes {
		p.leave = p.groupsToLeave(m)
	}
	return p
}

// mayRewrite reports whether optional work may rewrite stripes of a geometry. Data that would grow
// waits while only the users' reserve is free.
func (p *RestripePolicy) mayRewrite(g cfs.Geometry) bool {
	return p.spare > 0 || p.best.Total()*int(g.K) <= g.Total()*int(p.best.K)
}

// crowdedDevices returns the devices that are in a writable group although they are nearly full.
func crowdedDevices(m *cfs.Map, usage []cfs.GroupUsage) (crowded []cfs.DeviceID) {
	free := layout.Free(m, usage)
	written := map[cfs.DeviceID]bool{}
	for i := range m.Groups {
		for _, slot := range m.Groups[i].Slots {
			written[slot.Device] = written[slot.Device] || m.Groups[i].Writable
		}
	}
	for _, d := range m.Devices {
		if (d.Full || !layout.WorthNarrowing(free[d.ID], d.Capacity)) && written[d.ID] {
			crowded = append(crowded, d.ID)
		}
	}
	return crowded
}

func hasSlotOn(g *cfs.PG, d cfs.DeviceID) bool {
	return slices.ContainsFunc(g.Slots, func(s cfs.Slot) bool { return s.Device == d })
}

func spansAll(g *cfs.PG, devices []cfs.DeviceID) bool {
	return !slices.ContainsFunc(devices, func(d cfs.DeviceID) bool { return !hasSlotOn(g, d) })
}
