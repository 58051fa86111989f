package lease

import (
	"slices"
	"testing"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/stride"
)

const rangedFile = cfs.Ino(5)

// rangeTable has three sessions. The first two lease alternating records of 10 bytes below 100.
type rangeTable struct {
	*Table
	t *testing.T
}

func newRangeTable(t *testing.T) rangeTable {
	tab := rangeTable{attached(3), t}
	tab.wantGrant(1, stride.Pattern{Off: 0, End: 100, Len: 10, Stride: 20}, 100)
	tab.wantGrant(2, stride.Pattern{Off: 10, End: 100, Len: 10, Stride: 20}, 100)
	return tab
}

func (tab rangeTable) wantGrant(id cfs.SessionID, p stride.Pattern, want uint64) {
	tab.t.Helper()
	var c Change
	tab.Begin(&c, id, false, []Key{{Kind: Attr, Ino: rangedFile}}, 0)
	defer tab.End(&c)
	if got := tab.Ranges.Grant(&c, rangedFile, p, 0); got != want {
		tab.t.Errorf("session %d got %+v up to %d, want %d", id, p, got, want)
	}
}

// claim claims extents for a session, and checks which sessions that recalls.
func (tab rangeTable) claim(id cfs.SessionID, extents []cfs.Extent, want ...cfs.SessionID) *Wait {
	tab.t.Helper()
	w := new(Wait)
	if tab.Ranges.Claim(w, id, rangedFile, extents, 0); !slices.Equal(w.Awaited(), want) {
		tab.t.Errorf("a claim of %v by session %d recalls %v, want %v", extents, id, w.Awaited(), want)
	}
	return w
}

func (tab rangeTable) answer(id cfs.SessionID) {
	tab.t.Helper()
	due, _ := tab.Due(id, nil, 10, 0)
	if len(due) != 1 || due[0].Key != (Key{Kind: Range, Ino: rangedFile}) {
		tab.t.Fatalf("session %d has the recalls %+v", id, due)
	}
	tab.Ack(id, due[0].ID, Dropped, nil)
}

func TestRangeGrantEndsAtLeasedOrClaimedBytes(t *testing.T) {
	tab := newRangeTable(t)
	tab.wantGrant(3, stride.Pattern{Off: 99, End: 200}, 0)
	tab.wantGrant(1, stride.Pattern{Off: 5, End: 200}, 10)
	tail := stride.Pattern{Off: 100, End: 200}
	w := tab.claim(1, []cfs.Extent{{Off: 150, Len: 1}})
	tab.wantGrant(3, tail, 150)
	tab.Cancel(w)
	tab.wantGrant(3, tail, 200)
}

func TestClaimRecallsOnlyOverlappingRanges(t *testing.T) {
	tab := newRangeTable(t)
	tab.Cancel(tab.claim(3, []cfs.Extent{{Off: 20, Len: 10}}, 1))
	tab.Cancel(tab.claim(3, []cfs.Extent{{Off: 29, Len: 2}}, 1, 2))
	tab.Cancel(tab.claim(3, []cfs.Extent{{Off: 100, Len: 1}, {Off: 99, Len: 1}}, 2))
	tab.Cancel(tab.claim(1, nil, 2))
	tab.Ranges.Inherit(3, rangedFile)
	tab.claim(1, []cfs.Extent{{Off: 1 << 40, Len: 1}}, 3)
}

func TestRangeLeaseOutlastsSilence(t *testing.T) {
	tab := newRangeTable(t)
	w := tab.claim(3, nil, 1, 2)
	tab.answer(1)
	tab.wantGrant(1, stride.Pattern{End: 10}, 0) // The claim has not ended.
	if tab.Tick(10 * testLease); !w.Waiting() || !tab.Contested(2) {
		t.Error("the claim does not wait for the silent holder")
	}
	if tab.EndSession(2); w.Waiting() {
		t.Error("the claim waits for an ended session")
	}
	if tab.Cancel(w); len(tab.Ranges.holds)+len(tab.Ranges.claims) != 0 {
		t.Errorf("left over: %v, %v", tab.Ranges.holds, tab.Ranges.claims)
	}
}

func TestAppendLeaseNeedsTheOnlyWriter(t *testing.T) {
	tab := newRangeTable(t)
	tab.cfg.MaxOpens = 10
	rest := stride.Pattern{Off: 100, End: stride.All.End}
	tab.wantGrant(1, stride.All, 0)
	tab.Opening(new(Wait), 3, rangedFile, true, 0)
	tab.wantGrant(1, rest, 0)
	tab.Closed(3, rangedFile)
	tab.Opening(new(Wait), 3, rangedFile, false, 0)
	tab.wantGrant(1, rest, rest.End)
}

func TestTooManyPatternsAreRecalled(t *testing.T) {
	tab := newRangeTable(t)
	for i := range uint64(maxPatterns) {
		tab.wantGrant(3, stride.Pattern{Off: 200 + 2*i, End: 201 + 2*i}, 201+2*i)
	}
	next := stride.Pattern{Off: 100, End: 101}
	tab.wantGrant(3, next, 0)
	tab.answer(3)
	tab.wantGrant(3, next, next.End)
}

func TestRangeLeaseHidesAttributesFromOthers(t *testing.T) {
	tab := newRangeTable(t)
	tab.Ranges.Return(2, rangedFile)
	since := tab.Ranges.Clock()
	for id, holder := range map[cfs.SessionID]bool{1: true, 3: false} {
		leased := tab.Register(new(Grant), id, tab.sessions[id].epoch, 0, Key{Kind: Attr, Ino: rangedFile})
		if hidden := tab.Ranges.MayHide(new(Wait), id, rangedFile, since); leased != holder || hidden == holder {
			t.Errorf("session %d: read lease %v, hidden %v", id, leased, hidden)
		}
	}
	if tab.Ranges.Return(1, rangedFile); !tab.Ranges.MayHide(new(Wait), 3, rangedFile, since) {
		t.Error("a read that began before the holder's last commit counts as complete")
	}
	if tab.Ranges.MayHide(new(Wait), 3, rangedFile, tab.Ranges.Clock()) {
		t.Error("a read after the return counts as incomplete")
	}
}
