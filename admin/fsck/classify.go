package fsck

import (
	"fmt"

	"github.com/claudefs/claudefs/cfs"
)

// shard is a shard as a device lists it.
type shard struct {
	device cfs.DeviceID
	index  uint8
	pg     cfs.PGID
	epoch  cfs.Epoch
	len    uint32 // in bytes
}

// observation is everything that was seen of one stripe ID.
type observation struct {
	stripe   cfs.StripeID
	rows     []cfs.StripeInfo // from the stripe table; more than one is a fault
	shards   []shard
	liveness map[cfs.PGID]cfs.Fate // for the groups that its shards name; nil until a recheck
}

// layout indexes a cluster map.
type layout struct {
	groups map[cfs.PGID]*cfs.PG
	listed map[cfs.DeviceID]bool // the device can be listed, so an absent shard is missing
}

// newLayout indexes m. A device can be listed if it is up or suspect, and responds.
func newLayout(m *cfs.Map, responds func(cfs.DeviceID) bool) *layout {
	l := &layout{groups: map[cfs.PGID]*cfs.PG{}, listed: map[cfs.DeviceID]bool{}}
	for i := range m.Groups {
		l.groups[m.Groups[i].ID] = &m.Groups[i]
	}
	for _, d := range m.Devices {
		l.listed[d.ID] = (d.State == cfs.StateUp || d.State == cfs.StateSuspect) && responds(d.ID)
	}
	return l
}

// finding is one fault of a stripe.
type finding struct {
	kind Kind
	text string
}

// verdict is the classification of an observation.
type verdict struct {
	findings []finding
	absent   int  // slots whose shard was not seen, for any reason
	pending  int  // shards of a stripe that may still be committed
	changed  bool // the stripe changed while it was observed, so the verdict is void
}

func (v *verdict) add(kind Kind, format string, args ...any) {
	v.findings = append(v.findings, finding{kind, fmt.Sprintf(format, args...)})
}

// suspect reports whether the stripe needs a recheck.
func (v *verdict) suspect() bool { return len(v.findings) > 0 || v.changed }

// classify compares a stripe with its shards.
func (l *layout) classify(o *observation) verdict {
	var v verdict
	switch {
	case len(o.rows) == 0:
		classifyOrphans(o, &v)
	case len(o.rows) > 1:
		v.add(DuplicateGroup, "stripe %v is in groups %d and %d", o.stripe, o.rows[0].PG, o.rows[1].PG)
	case l.groups[o.rows[0].PG] == nil:
		v.add(UnknownGroup, "stripe %v of %d bytes is in group %d", o.stripe, o.rows[0].Len, o.rows[0].PG)
	default:
		l.classifyStripe(o, l.groups[o.rows[0].PG], &v)
	}
	return v
}

// classifyOrphans classifies shards whose stripe is not in the table. They count as unreferenced
// until their liveness is known, which causes a recheck.
func classifyOrphans(o *observation, v *verdict) {
	for _, s := range o.shards {
		switch o.liveness[s.pg] {
		case cfs.FatePending:
			v.pending++
		case cfs.FateLive:
			v.changed = true
		default:
			v.add(Unreferenced, "shard %v/%d of group %d on device %v, %d bytes", o.stripe, s.index, s.pg, s.device, s.len)
		}
	}
}

// classifyStripe looks for the shard of each slot, and for shards that belong to no slot.
func (l *layout) classifyStripe(o *observation, g *cfs.PG, v *verdict) {
	row := &o.rows[0]
	matched := make([]bool, len(o.shards))
	var missing []finding
	for i, slot := range g.Slots {
		present, mismatched := false, false
		for j, s := range o.shards {
			if int(s.index) != i || s.device != slot.Device && !(slot.Filling && s.device == slot.Source) {
				continue
			}
			matched[j] = true
			if text := mismatch(row, g, &s); text != "" {
				mismatched = true
				v.add(Mismatched, "shard %v/%d on device %v %s", o.stripe, i, s.device, text)
				continue
			}
			present = true
		}
		if present {
			continue
		}
		v.absent++
		holder := slot.Device
		if slot.Filling {
			holder = slot.Source
		}
		if l.listed[holder] && !mismatched {
			missing = append(missing, finding{Missing, fmt.Sprintf("shard %v/%d of group %d is not on device %v", o.stripe, i, g.ID, holder)})
		}
	}
	if present := len(g.Slots) - v.absent; present < int(g.Geometry.K) {
		v.add(Unreadable, "stripe %v of group %d, %d bytes: %d of %d shards found, %d required", o.stripe, g.ID, row.Len, present, len(g.Slots), g.Geometry.K)
	} else {
		v.findings = append(v.findings, missing...)
	}
	for j, s := range o.shards {
		if !matched[j] {
			v.add(Misplaced, "shard %v/%d of group %d on device %v", o.stripe, s.index, s.pg, s.device)
		}
	}
}

// mismatch describes how a shard differs from its stripe, or returns "" if it matches.
func mismatch(row *cfs.StripeInfo, g *cfs.PG, s *shard) string {
	switch want := g.Geometry.ShardSize(row.Len); {
	case s.pg != row.PG:
		return fmt.Sprintf("is labelled group %d, but its stripe is in group %d", s.pg, row.PG)
	case s.len != want:
		return fmt.Sprintf("has %d bytes, want %d", s.len, want)
	case s.epoch > g.Epoch:
		return fmt.Sprintf("was written at epoch %d, but group %d is only at epoch %d", s.epoch, g.ID, g.Epoch)
	}
	return ""
}
