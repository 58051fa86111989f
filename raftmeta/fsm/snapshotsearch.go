package fsm

import (
	"slices"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/raftmeta/fsm/internal/schema"
)

// snapshotSearch finds the newest snapshot in a cover. The state has no index of snapshots by
// volume, so a search skips those of other volumes. If the searches of one command have skipped
// more snapshots than exist, it builds that index in memory. That bounds them to three passes.
//
// It must be reset when a snapshot is created or deleted.
type snapshotSearch struct {
	// The last search, which all rows of a deleted file repeat.
	cover schema.Cover
	found uint64

	skipped  uint64
	byVolume map[cfs.VolumeID][]uint64 // ascending IDs; nil until it is built
}

// fullSnapshots stands for the full snapshots in a list of volumes.
const fullSnapshots = schema.AnyVolume

// newest returns the newest snapshot in a cover, or 0. volumes are those whose snapshots are in the
// cover, or nil for all.
func (s *snapshotSearch) newest(vw *view, c schema.Cover, volumes []cfs.VolumeID) uint64 {
	if s.cover != c {
		s.cover, s.found = c, s.search(vw, c.Born, c.Died, volumes)
	}
	return s.found
}

func (s *snapshotSearch) search(vw *view, from, to uint64, volumes []cfs.VolumeID) (found uint64) {
	if s.byVolume == nil && s.skipped > 0 && s.skipped > vw.Counter(schema.Snapshots) {
		s.buildIndex(vw)
	}
	if s.byVolume == nil || volumes == nil {
		return vw.newestBetween(from, to, func(snap *schema.Snapshot) bool {
			matches := volumes == nil || slices.Contains(volumes, snap.Volume) || snap.IsFull() && slices.Contains(volumes, fullSnapshots)
			if !matches {
				s.skipped++
			}
			return matches
		})
	}
	for _, v := range volumes {
		ids := s.byVolume[v]
		if n, _ := slices.BinarySearch(ids, to); n > 0 && ids[n-1] >= from {
			found = max(found, ids[n-1])
		}
	}
	return found
}

func (s *snapshotSearch) buildIndex(vw *view) {
	s.byVolume = map[cfs.VolumeID][]uint64{}
	var newestFirst []*schema.Snapshot
	vw.eachSnapshot(0, schema.Forever, func(snap *schema.Snapshot) bool {
		newestFirst = append(newestFirst, snap)
		return true
	})
	for _, snap := range slices.Backward(newestFirst) {
		s.byVolume[snap.Volume] = append(s.byVolume[snap.Volume], snap.ID)
		if snap.IsFull() {
			s.byVolume[fullSnapshots] = append(s.byVolume[fullSnapshots], snap.ID)
		}
	}
}
