package lease

import (
	"cmp"
	"slices"
	"time"

	"github.com/claudefs/claudefs/cfs"
)

// maxSnapshotRecalls bounds the leases on a deleted snapshot that a session is asked for one by
// one. If it has more, it gets a new epoch.
const maxSnapshotRecalls = 4096

// Sync makes w wait until a session has committed what it has buffered, or has ended.
func (t *Table) Sync(w *Wait, id cfs.SessionID, now time.Duration) {
	if s := t.sessions[id]; s != nil {
		t.recall(s, Key{Kind: Sync, Flush: true}, w, now)
	}
}

// Awaited returns the sessions that w is waiting for.
func (w *Wait) Awaited() (ids []cfs.SessionID) {
	for _, r := range w.recalls {
		ids = append(ids, r.s.id)
	}
	return ids
}

// ForgetSnapshot recalls all leases on the inodes of a deleted snapshot, because a later one may
// reuse their numbers. Nothing waits for these recalls.
func (t *Table) ForgetSnapshot(slot uint16, now time.Duration) {
	var readers []*session
	for _, s := range t.sessions {
		if s.snapshotLeases[slot] > 0 {
			readers = append(readers, s)
		}
	}
	slices.SortFunc(readers, byID)
	for _, s := range readers {
		if s.snapshotLeases[slot] > maxSnapshotRecalls {
			t.renew(s)
			continue
		}
		var keys []Key
		for e := range s.leases {
			if e.key.Ino.IsSnapshot() && e.key.Ino.SnapshotSlot() == slot {
				keys = append(keys, e.key)
			}
		}
		slices.SortFunc(keys, func(a, b Key) int {
			return cmp.Or(cmp.Compare(a.Ino, b.Ino), cmp.Compare(a.Kind, b.Kind), cmp.Compare(a.Name, b.Name))
		})
		for _, k := range keys {
			t.recall(s, k, nil, now)
		}
	}
}

// countSnapshotLease updates snapshotLeases for a lease that begins (1) or ends (-1).
func (s *session) countSnapshotLease(i cfs.Ino, by int) {
	if !i.IsSnapshot() {
		return
	}
	if s.snapshotLeases == nil {
		s.snapshotLeases = map[uint16]int{}
	}
	slot := i.SnapshotSlot()
	if s.snapshotLeases[slot] += by; s.snapshotLeases[slot] == 0 {
		delete(s.snapshotLeases, slot)
	}
}
