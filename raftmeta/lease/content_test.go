package lease

import (
	"slices"
	"testing"

	"github.com/claudefs/claudefs/cfs"
)

const cachedFile = cfs.Ino(9)

// fileTable has three sessions, of which 2 and 3 have a file open and leased.
type fileTable struct {
	*Table
	t *testing.T
}

func newFileTable(t *testing.T) fileTable {
	tab := fileTable{attached(3), t}
	tab.cfg.MaxOpens = 10
	for _, id := range []cfs.SessionID{2, 3} {
		tab.Opening(new(Wait), id, cachedFile, false, 0)
		tab.lease(id)
	}
	return tab
}

func (tab fileTable) lease(id cfs.SessionID) {
	var g Grant
	if !tab.Register(&g, id, tab.sessions[id].epoch, 0, Key{Kind: Attr, Ino: cachedFile}) || !tab.Tell(&g) {
		tab.t.Fatalf("session %d gets no lease", id)
	}
}

// answer has a session answer the recalls of its attributes, and the questions whether it has the
// file open.
func (tab fileTable) answer(id cfs.SessionID, attrs, probe Answer) {
	due, _ := tab.Due(id, nil, 10, 0)
	for _, r := range due {
		if r.Key.Idle {
			tab.Ack(id, r.ID, probe, nil)
		} else {
			tab.Ack(id, r.ID, attrs, nil)
		}
	}
}

// change changes the file as session 1, and checks whom that recalls. Session 2 keeps the content
// if it may.
func (tab fileTable) change(want []cfs.SessionID, attrsOnly ...bool) {
	tab.t.Helper()
	var c Change
	tab.Begin(&c, 1, false, nil, 0)
	for _, only := range attrsOnly {
		tab.Add(&c, []Key{{Kind: Attr, Ino: cachedFile, AttrsOnly: only}}, 0)
	}
	if got := slices.Compact(c.Awaited()); !slices.Equal(got, want) {
		tab.t.Errorf("the change recalls %v, want %v", got, want)
	}
	tab.answer(2, map[bool]Answer{false: StaysOpen, true: Dropped}[slices.Contains(attrsOnly, false)], 0)
	if tab.answer(3, Dropped, 0); !c.Leave() {
		tab.t.Error("the change still waits")
	}
	tab.End(&c)
}

func TestContentLeaseOutlastsAttributes(t *testing.T) {
	tab := newFileTable(t)
	tab.change([]cfs.SessionID{2, 3}, true)
	tab.change(nil, true)
	tab.lease(2)
	tab.change([]cfs.SessionID{2}, true)
	tab.change([]cfs.SessionID{2}, true, false)
	tab.change(nil, false)
}

func TestFileIsTakenOnlyIfKnownToBeClosed(t *testing.T) {
	for probe, want := range map[Answer]bool{Closed: true, StaysOpen: false, Dropped: false} {
		tab := newFileTable(t)
		var c Change
		tab.Begin(&c, 1, false, nil, 0)
		tab.ReachFile(&c, cachedFile, 0)
		tab.answer(2, Dropped, Closed)
		tab.answer(3, Dropped, probe)
		if !c.Leave() || tab.TakeFile(&c, cachedFile, 0) != want {
			t.Errorf("after the answer %d, taking the file should return %v", probe, want)
		}
		var open Wait
		if _, waits := tab.Opening(&open, 2, cachedFile, false, 0); waits != want {
			t.Errorf("an open waits for the acquisition: %v, want %v", waits, want)
		}
		tab.End(&c)
	}
}

func TestNewOwnerCanRegisterAnOpenThatARemovalWaitsFor(t *testing.T) {
	tab := newFileTable(t)
	var acquisition, removal Change
	tab.Begin(&acquisition, 1, false, nil, 0)
	tab.ReachFile(&acquisition, cachedFile, 0)
	tab.answer(2, Dropped, Closed)
	tab.answer(3, Dropped, Closed)
	if !acquisition.Leave() || !tab.TakeFile(&acquisition, cachedFile, 0) {
		t.Fatal("the file was not taken")
	}
	victim := []Key{{Kind: Open, Ino: cachedFile}, {Kind: Attr, Ino: cachedFile}}
	tab.Begin(&removal, 2, true, nil, 0)
	if !tab.Add(&removal, victim, 0) {
		t.Fatal("the removal does not wait for the acquisition")
	}
	tab.End(&acquisition)

	var open Wait
	if _, waits := tab.Opening(&open, 1, cachedFile, false, 0); waits {
		t.Fatal("the owner's open waits for the removal, which waits for the owner's lease")
	}
	if tab.Add(&removal, victim, 0) || removal.Leave() {
		t.Error("the removal does not ask the former owner whether the file is open")
	}
}

func TestQuietUntilAWriterIsActive(t *testing.T) {
	tab := newFileTable(t)
	tab.Opening(new(Wait), 1, cachedFile, true, 0)
	if tab.Quiet(2, cachedFile) || !tab.Quiet(1, cachedFile) {
		t.Error("a writer is active for the others, unless it says otherwise")
	}
	if tab.SetPassive(1, cachedFile, true); !tab.Quiet(2, cachedFile) {
		t.Error("a passive writer disturbs the file")
	}
	if tab.change([]cfs.SessionID{2, 3}, false); tab.Quiet(2, cachedFile) {
		t.Error("the file is quiet after a write")
	}
}
