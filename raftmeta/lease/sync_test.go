package lease

import (
	"slices"
	"testing"

	"github.com/claudefs/claudefs/cfs"
)

// attached returns a table with sessions 1 to n, which may hold leases.
func attached(n cfs.SessionID) *Table {
	tab := NewTable(Config{Term: 1, LeaseTime: testLease, AskAgain: testLease / 4, MaxKeys: 100, MaxAll: 100})
	for id := cfs.SessionID(1); id <= n; id++ {
		tab.AddSession(id, true)
		tab.Beat(id, tab.sessions[id].epoch, nil, 0, 0, 0)
	}
	return tab
}

func TestSyncWaitsForEverySession(t *testing.T) {
	for answer, unsynced := range map[Answer]bool{Synced: false, Dropped: true} {
		tab := attached(3)
		var w Wait
		for id := range tab.sessions {
			tab.Sync(&w, id, 0)
		}
		due, _ := tab.Due(1, nil, 10, 0)
		tab.Ack(1, due[0].ID, answer, &cfs.Attr{})
		tab.EndSession(2)

		// A session without leases may still have buffered data.
		tab.Tick(10 * testLease)
		if got := w.Awaited(); !w.Waiting() || !slices.Equal(got, []cfs.SessionID{3}) {
			t.Errorf("waiting for sessions %v, want 3", got)
		}
		if w.Unsynced != unsynced {
			t.Errorf("after answer %d, Unsynced = %v", answer, w.Unsynced)
		}
		tab.check(t)
	}
}

func TestForgetSnapshotRecallsOnlyItsLeases(t *testing.T) {
	const file = cfs.Ino(5)
	tab := attached(1)
	var g Grant
	tab.Register(&g, 1, tab.sessions[1].epoch, 0,
		Key{Kind: Attr, Ino: file}, Key{Kind: Attr, Ino: file.InSnapshot(1)}, Key{Kind: Attr, Ino: file.InSnapshot(2)})
	tab.Tell(&g)
	for slot := uint16(1); slot <= 2; slot++ {
		tab.ForgetSnapshot(slot, 0)
		due, _ := tab.Due(1, nil, 10, 0)
		if len(due) != 1 || due[0].Key.Ino != file.InSnapshot(slot) {
			t.Fatalf("slot %d: recalls %+v", slot, due)
		}
		tab.Ack(1, due[0].ID, Dropped, &cfs.Attr{})
	}
	tab.check(t)
}
