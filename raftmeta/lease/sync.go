package lease

import (
	"cmp"
	"maps"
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

// SyncClosed is like Sync, but the session commits only its closed data and its queued changes,
// because dir is about to be renamed.
func (t *Table) SyncClosed(w *Wait, id cfs.SessionID, dir cfs.Ino, now time.Duration) {
	if s := t.sessions[id]; s != nil {
		t.recall(s, Key{Kind: Sync, Flush: true, Ino: dir}, w, now)
	}
}

// SyncReads is like Sync, but the session commits only its access times.
func (t *Table) SyncReads(w *Wait, id cfs.SessionID, now time.Duration) {
	if s := t.sessions[id]; s != nil {
		t.recall(s, Key{Kind: Sync, Flush: true, Idle: true}, w, now)
	}
}

// LeasedSnapshots returns the slots of the snapshots in which a session has leases.
func (t *Table) LeasedSnapshots(id cfs.SessionID) []uint16 {
	if s := t.sessions[id]; s != nil {
		return slices.Sorted(maps.Keys(s.snapshotLeases))
	}
	return nil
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
		if len(s.snapshotLeases[slot]) > 0 {
			readers = append(readers, s)
		}
	}
	slices.SortFunc(readers, byID)
	t.backlog.work += len(t.sessions) / scansPerUnit
	var holds []*hold // of the reader whose turn it is
	t.backlog.start(&t.backlog.urgent, func() bool {
		switch {
		case len(holds) > 0:
			if h := holds[0]; h.live() {
				t.recall(h.s, h.e.key, nil, t.jobTime(now))
			}
			holds = holds[1:]
		case len(readers) == 0:
			return false
		case len(readers[0].snapshotLeases[slot]) > maxSnapshotRecalls:
			t.renew(readers[0])
			readers = readers[1:]
		default:
			holds = slices.SortedFunc(maps.Keys(readers[0].snapshotLeases[slot]), bySeq)
			t.backlog.work += len(holds) / scansPerUnit
			readers = readers[1:]
		}
		return true
	})
}

func bySeq(a, b *hold) int { return cmp.Compare(a.seq, b.seq) }

// addSnapshotLease adds a lease to snapshotLeases if its inode is in a snapshot.
func (s *session) addSnapshotLease(h *hold) {
	if !h.e.key.Ino.IsSnapshot() {
		return
	}
	if s.snapshotLeases == nil {
		s.snapshotLeases = map[uint16]map[*hold]struct{}{}
	}
	slot := h.e.key.Ino.SnapshotSlot()
	if s.snapshotLeases[slot] == nil {
		s.snapshotLeases[slot] = map[*hold]struct{}{}
	}
	s.snapshotLeases[slot][h] = struct{}{}
}

func (s *session) removeSnapshotLease(h *hold) {
	if !h.e.key.Ino.IsSnapshot() {
		return
	}
	slot := h.e.key.Ino.SnapshotSlot()
	delete(s.snapshotLeases[slot], h)
	if len(s.snapshotLeases[slot]) == 0 {
		delete(s.snapshotLeases, slot)
	}
}
