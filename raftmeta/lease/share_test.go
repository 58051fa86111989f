package lease

import (
	"testing"
	"time"

	"github.com/claudefs/claudefs/cfs"
)

// Who opens a file gives up and asks again, each time for less than the patience with a writer that is there and never answers.
func TestShareIsAskedAgain(t *testing.T) {
	const i = cfs.Ino(7)
	tab := NewTable(Config{Term: 1, LeaseTime: 1500 * time.Millisecond, ShareTime: 9 * time.Second, AskAgain: time.Second, MaxKeys: 10, MaxAll: 10, MaxOpens: 10})
	tab.AddSession(1, true)
	tab.AddSession(2, true)
	epoch, _ := tab.Beat(1, 0, nil, 0, 0, 0)
	tab.Beat(1, epoch, nil, 0, 0, 0)
	var w Wait
	tab.Opening(&w, 1, i, true, 0)
	now := time.Duration(0)
	for waits := true; waits && now < time.Minute; {
		w = Wait{}
		tab.share(&w, 2, i, now)
		for end := now + 2*time.Second; now < end && w.Waiting(); now += 100 * time.Millisecond {
			tab.Beat(1, epoch, nil, 0, now, now)
			tab.Tick(now)
		}
		waits = w.Waiting()
		tab.Cancel(&w)
	}
	if now < 9*time.Second || now > 13*time.Second {
		t.Errorf("the open returns after %v", now)
	}
}

// An open waits for a writer that is there, and commits, longer than for one that is silent.
func TestShareWaitsForWhoIsThere(t *testing.T) {
	const i = cfs.Ino(7)
	for _, silent := range []bool{true, false} {
		tab := NewTable(Config{Term: 1, LeaseTime: 1500 * time.Millisecond, ShareTime: 9 * time.Second, AskAgain: time.Second, MaxKeys: 10, MaxAll: 10, MaxOpens: 10})
		tab.AddSession(1, true)
		tab.AddSession(2, true)
		var w Wait
		epoch, _ := tab.Beat(1, 0, nil, 0, 0, 0)
		tab.Beat(1, epoch, nil, 0, 0, 0)
		tab.Opening(&w, 1, i, true, 0)
		tab.share(&w, 2, i, 0)
		now := time.Duration(0)
		for ; w.Waiting() && now < 20*time.Second; now += 100 * time.Millisecond {
			if !silent {
				tab.Beat(1, epoch, nil, 0, now, now)
			}
			tab.Tick(now)
		}
		if least, most := time.Second, 2*time.Second; silent && (now < least || now > most) {
			t.Errorf("for one that is silent it waits %v", now)
		}
		if least, most := 9*time.Second, 11*time.Second; !silent && (now < least || now > most) {
			t.Errorf("for one that is there it waits %v", now)
		}
	}
}

// The patience with a writer is that of each open: neither its answer for another file nor who gave up long ago uses it up.
func TestShareHasItsOwnPatience(t *testing.T) {
	tab := NewTable(Config{Term: 1, LeaseTime: 1500 * time.Millisecond, ShareTime: 9 * time.Second, AskAgain: time.Second, MaxKeys: 10, MaxAll: 10, MaxOpens: 10})
	for id := range cfs.SessionID(3) {
		tab.AddSession(id+1, true)
	}
	now := time.Duration(0)
	epoch, _ := tab.Beat(1, 0, nil, 0, now, now)
	for ; now < time.Minute; now += time.Second { // the leader is not new
		tab.Beat(1, epoch, nil, 0, now, now)
	}
	var a, b Wait
	for i := range cfs.Ino(2) {
		tab.Opening(&Wait{}, 1, i+7, true, now)
	}
	tab.share(&a, 2, 7, now)
	tab.share(&b, 3, 8, now)
	due, _ := tab.Due(1, nil, 10, now)
	if len(due) != 2 {
		t.Fatalf("it is asked %+v", due)
	}
	tab.Ack(1, due[0].ID, Writes, nil)
	if a.Waiting() {
		t.Error("the first open waits after its answer")
	}
	now += time.Second
	if e, _ := tab.Beat(1, epoch, nil, 0, now, now); e != epoch || !b.Waiting() {
		t.Error("the second open does not wait for its own answer")
	}
	tab.Cancel(&b)
	for end := now + time.Minute; now < end; now += time.Second {
		tab.Beat(1, epoch, nil, 0, now, now)
	}
	b = Wait{}
	tab.share(&b, 3, 8, now)
	now += time.Second
	if e, _ := tab.Beat(1, epoch, nil, 0, now, now); e != epoch || !b.Waiting() {
		t.Error("an open that was given up a minute ago is why another does not wait")
	}
}

// After a change of leaders a writer is still known as one: who opens the file to read it waits for what was written.
func TestShareAfterAnotherLeader(t *testing.T) {
	tab := NewTable(Config{Term: 2, LeaseTime: 1500 * time.Millisecond, ShareTime: 9 * time.Second, AskAgain: time.Second, MaxKeys: 10, MaxAll: 10, MaxOpens: 10})
	tab.AddSession(1, false)
	tab.AddSession(2, true)
	epoch, _ := tab.Beat(1, 0, nil, 0, 0, 0)
	tab.Beat(1, epoch, []cfs.Ino{7, 8}, 1, 0, 0)
	for i, waits := range map[cfs.Ino]bool{7: true, 8: false} {
		var w Wait
		if tab.Opening(&w, 2, i, false, 0); w.Waiting() != waits {
			t.Errorf("file %d: the open waits: %v", i, w.Waiting())
		}
	}
}

// What was opened quietly and is not there is forgotten, but not if the session has made it, and opened it, meanwhile.
func TestUnopened(t *testing.T) {
	const i = cfs.Ino(7)
	tab := NewTable(Config{Term: 1, LeaseTime: time.Second, MaxKeys: 10, MaxAll: 10, MaxOpens: 10})
	tab.AddSession(1, true)
	open := func() bool { _, opens := tab.Counts(1); return opens > 0 }
	mark, ok := tab.OpenQuietly(1, i)
	if !ok || !open() {
		t.Fatal("it is not open")
	}
	var w Wait
	tab.Opening(&w, 1, i, false, 0)
	if tab.Unopened(1, i, mark); !open() {
		t.Error("an open since then is forgotten")
	}
	mark, _ = tab.OpenQuietly(1, i)
	if tab.Unopened(1, i, mark); open() {
		t.Error("it stays open")
	}
}

// readerInNewEpoch returns a table in which session 1 reads a file, and has been given an epoch
// that it has not adopted yet. Session 2 is about to open the file for writing.
func readerInNewEpoch(i cfs.Ino) (tab *Table, epoch uint64) {
	tab = NewTable(Config{Term: 1, LeaseTime: testLease, ShareTime: 9 * time.Second, AskAgain: time.Second, MaxKeys: 10, MaxAll: 10, MaxOpens: 10})
	tab.AddSession(1, true)
	tab.AddSession(2, true)
	epoch, _ = tab.Beat(1, 0, nil, 0, 0, 0)
	tab.Beat(1, epoch, []cfs.Ino{i}, 0, 0, 0)
	tab.renew(tab.sessions[1])
	return tab, tab.sessions[1].epoch
}

// A session caches pages from when it learns of an epoch, which is before the leader knows that.
func TestShareOutlastsAdoption(t *testing.T) {
	const i = cfs.Ino(7)
	tab, epoch := readerInNewEpoch(i)
	var w Wait
	tab.Opening(&w, 2, i, true, 0)
	tab.Beat(1, epoch, []cfs.Ino{i}, 0, 0, 0)
	due, _ := tab.Due(1, nil, 10, 0)
	if len(due) != 1 || due[0].Key.Kind != Share || !w.Waiting() {
		t.Fatalf("recalls %v, and the open waits: %v; want one Share that it waits for", due, w.Waiting())
	}
	tab.Ack(1, due[0].ID, StaysOpen, nil)
	if w.Waiting() {
		t.Error("the open still waits after the answer")
	}
}

func TestMissedShareStartsOneMoreEpoch(t *testing.T) {
	const i, now = cfs.Ino(7), 2 * testLease
	tab, epoch := readerInNewEpoch(i)
	var first, second Wait
	tab.Opening(&first, 2, i, true, now)
	if first.Waiting() {
		t.Fatal("the open waits for a session whose leases have expired")
	}
	next, _ := tab.Beat(1, epoch, []cfs.Ino{i}, 0, now, now)
	if next == epoch {
		t.Fatal("the session goes on in an epoch in which it has missed a writer")
	}
	// Further opens must not keep the session from ever getting leases.
	tab.Opening(&second, 2, i, true, now)
	if !second.Waiting() {
		t.Error("the next open does not wait for the session")
	}
	if last, _ := tab.Beat(1, next, []cfs.Ino{i}, 0, now, now); last != next {
		t.Errorf("the epoch changed again, from %d to %d", next, last)
	}
}

// An opener passes over the holders of a popular file, because the answer to their own open says
// that it is shared. That holds only if the table has a record of the opener.
func TestUnrecordedOpenAsksEveryHolder(t *testing.T) {
	const i, other = cfs.Ino(7), cfs.Ino(8)
	tab := NewTable(Config{Term: 1, LeaseTime: testLease, AskAgain: time.Second, MaxKeys: 10, MaxAll: 10, MaxOpens: 1})
	tab.fanOut = 0
	for id := cfs.SessionID(1); id <= 2; id++ {
		tab.AddSession(id, true)
		epoch, _ := tab.Beat(id, 0, nil, 0, 0, 0)
		tab.Beat(id, epoch, nil, 0, 0, 0)
	}
	var inFlight, filling, unrecorded Wait
	tab.Opening(&inFlight, 1, i, true, 0)
	tab.Opening(&filling, 2, other, false, 0)
	tab.Opening(&unrecorded, 2, i, true, 0)
	if tab.Shared(1, i) {
		t.Fatal("the second open has a record")
	}
	if due, _ := tab.Due(1, nil, 10, 0); len(due) != 1 || due[0].Key != shareKey(i, true) {
		t.Errorf("the session that believes that it is alone gets the recalls %v, want one Share", due)
	}
}

// A query that compares pages may arrive after its client has given up, and cached pages again.
func TestLateRetainKeepsTheExtraEpoch(t *testing.T) {
	const i, now = cfs.Ino(7), 2 * testLease
	tab, epoch := readerInNewEpoch(i)
	var w Wait
	var g Grant
	tab.Opening(&w, 2, i, true, now)
	tab.AdoptEarly(1, epoch, now)
	tab.Register(&g, 1, epoch, now, Key{Kind: Attr, Ino: i})
	tab.Tell(&g)
	next, _ := tab.Beat(1, epoch, []cfs.Ino{i}, 0, now, now)
	if next == epoch {
		t.Fatal("the session goes on in an epoch in which it has missed a writer")
	}
	tab.AdoptEarly(1, next, now)
	if !tab.sessions[1].adopted {
		t.Error("the session cannot compare its pages in the next epoch")
	}
}
