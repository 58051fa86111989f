package fsm

import (
	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/raftmeta/fsm/internal/schema"
)

// Shards on a device that is out take no space on the others. Rewriting their stripe therefore
// costs as much space as rebuilding it, and only the rebuild keeps track of the users' reserve. So
// the restriper rewrites such a stripe only if the rebuild asks for that (placement.Stranded), or
// if it frees space.

// absentSlots counts each group's slots on devices that are out and may return.
func absentSlots(m *cfs.Map) map[cfs.PGID]int {
	out := map[cfs.DeviceID]bool{}
	for _, d := range m.Devices {
		if d.State == cfs.StateOut && !d.Draining {
			out[d.ID] = true
		}
	}
	if len(out) == 0 {
		return nil
	}
	absent := map[cfs.PGID]int{}
	for _, g := range m.Groups {
		for _, slot := range g.Slots {
			if out[slot.Device] {
				absent[g.ID]++
			}
		}
	}
	return absent
}

// awaitsRebuild reports whether a group has absent slots that the restriper is not asked to repair.
func (p *RestripePolicy) awaitsRebuild(pg cfs.PGID) bool { return p.absent[pg] > 0 && !p.stranded[pg] }

// leavesToRebuild reports whether a stripe awaits its rebuild, and a copy of its live bytes would
// be larger than its remaining shards.
func (p *RestripePolicy) leavesToRebuild(pg cfs.PGID, s *schema.Stripe) bool {
	if !p.awaitsRebuild(pg) {
		return false
	}
	g := p.geometry[pg]
	remaining := uint64(g.ShardSize(s.Len)) * uint64(g.Total()-p.absent[pg])
	return s.Live*uint64(p.best.Total()) > remaining*uint64(p.best.K)
}
