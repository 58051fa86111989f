package raftmeta

import (
	"math/rand/v2"
	"testing"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/wire/wirepb"
)

// ledgerBed is a ledger over a cluster whose free space and clock the test sets.
type ledgerBed struct {
	*testing.T
	*ledger
	cluster space
	now     time.Time
	ended   map[cfs.SessionID]bool
}

func newLedgerBed(t *testing.T, capacity uint64) *ledgerBed {
	b := &ledgerBed{T: t, cluster: space{capacity: capacity, free: capacity}, now: time.Unix(1, 0), ended: map[cfs.SessionID]bool{}}
	b.elect()
	return b
}

func (b *ledgerBed) elect(inherited ...cfs.SessionID) {
	b.ledger = newLedger(inherited, func() (space, error) { return b.cluster, nil }, func(id cfs.SessionID) bool { return !b.ended[id] })
}

func (b *ledgerBed) ask(after time.Duration, id cfs.SessionID, r *wirepb.SpaceRequest) *wirepb.SpaceGrant {
	b.Helper()
	b.now = b.now.Add(after)
	if b.now.Sub(b.measured) > measureEvery {
		b.remeasure(b.now)
	}
	arrived := b.now
	g, err := b.report(id, r, arrived, b.now)
	if err == errMeasureFirst {
		b.now = b.now.Add(1)
		b.remeasure(b.now)
		g, err = b.report(id, r, arrived, b.now)
	}
	if err != nil {
		b.Fatal(err)
	}
	return g
}

// TestLedgerNeverOvercommits has sessions write as much as they are granted, while replies are lost
// and leaders change. The cluster must fill up completely, and no further.
func TestLedgerNeverOvercommits(t *testing.T) {
	const capacity, most = 64 << 20, 1 << 20
	for seed := range uint64(50) {
		b, rng := newLedgerBed(t, capacity), rand.New(rand.NewPCG(seed, 0))
		var sessions [5]struct{ spent, used, limit uint64 }
		for range 5000 {
			i := rng.IntN(len(sessions))
			s, need := &sessions[i], 1+rng.Uint64N(most)
			switch step := rng.IntN(100); {
			case step == 0:
				b.elect(1, 2, 3, 4, 5)
			case step < 30:
				if s.used-s.spent > b.cluster.free {
					t.Fatalf("seed %d: %d dirty bytes, but %d are free", seed, s.used-s.spent, b.cluster.free)
				}
				b.cluster.free, s.spent = b.cluster.free-(s.used-s.spent), s.used
			case s.used+need <= s.limit:
				s.used += need
			default:
				r := &wirepb.SpaceRequest{Spent: s.spent, Used: s.used, Limit: s.limit, Need: need}
				if g := b.ask(time.Duration(rng.IntN(20))*time.Millisecond, cfs.SessionID(i+1), r); rng.IntN(5) > 0 {
					s.limit = g.Limit
				}
			}
		}
		if b.cluster.free > most {
			t.Errorf("seed %d: %d bytes stay free", seed, b.cluster.free)
		}
	}
}

// TestLedgerRecallsIdleCredit covers a need that fits only without an idle session's share.
func TestLedgerRecallsIdleCredit(t *testing.T) {
	b := newLedgerBed(t, 64<<20)
	b.cluster.free = 1600 << 10
	idle := b.ask(0, 1, &wirepb.SpaceRequest{})
	need := &wirepb.SpaceRequest{Need: 1500 << 10}
	if g := b.ask(time.Second, 2, need); idle.Limit == 0 || g.Limit != 0 || g.Full {
		t.Fatalf("the idle session got %v, the writer %v", idle, g)
	}
	if g := b.ask(time.Second/2, 1, &wirepb.SpaceRequest{Limit: idle.Limit}); g.Share != 0 {
		t.Fatalf("the idle session may keep %d bytes", g.Share)
	}
	b.ask(time.Second/2, 1, &wirepb.SpaceRequest{Spent: idle.Limit, Used: idle.Limit, Limit: idle.Limit})
	if g := b.ask(time.Second/10, 2, need); g.Limit < need.Need {
		t.Errorf("after the credit was returned: %v", g)
	}
}

func TestLedgerWaitsBeforeItRefuses(t *testing.T) {
	b := newLedgerBed(t, 8<<20)
	need := &wirepb.SpaceRequest{Need: 1 << 20}
	want := func(when string, g *wirepb.SpaceGrant, granted, full bool) {
		t.Helper()
		if g.Limit >= need.Need != granted || g.Full != full {
			t.Errorf("%s: %v, want granted %v and full %v", when, g, granted, full)
		}
	}
	b.cluster.free = 1 << 20
	want("the last space", b.ask(0, 1, need), true, false)
	want("another session holds it", b.ask(time.Minute, 2, need), false, false)
	b.ended[1] = true
	want("that session has ended", b.ask(time.Second, 2, need), true, false)

	b.cluster.free, b.ended[2] = 0, true
	want("just filled", b.ask(time.Second, 3, need), false, false)
	b.expect(b.now.Add(time.Minute))
	want("being compacted", b.ask(time.Minute+time.Second, 3, need), false, false)
	want("full", b.ask(fullAfter, 3, need), false, true)
	b.cluster.freeing = true
	want("being reaped", b.ask(time.Second, 3, need), false, false)

	if _, err := b.report(3, &wirepb.SpaceRequest{Spent: 2, Used: 1, Limit: 3}, b.now, b.now); cfs.KindOf(err) != cfs.BadRequest {
		t.Errorf("a request that has spent more than it used: %v", err)
	}
}

// A writer outlasts a stall of the restriper or of a device's deletes, but not without bound.
func TestLedgerWaitsForReclaimableSpace(t *testing.T) {
	work := []cfs.Window{{Ino: 7, End: 1}}
	first, next := &cfs.Query{}, &cfs.Query{Ino: 7, Off: 1}
	for _, tc := range []struct {
		name  string
		setup func(*ledgerBed)
		wait  time.Duration
	}{
		{"nothing to reclaim", func(*ledgerBed) {}, fullAfter},
		{"undeleted shards", func(b *ledgerBed) { b.cluster.garbage = true }, reclaimTimeout},
		{"backups are about to give way", func(b *ledgerBed) { b.cluster.yielding = true }, giveWayTimeout},
		{"work on an earlier page", func(b *ledgerBed) {
			b.noteScan(first, &cfs.Answer{Windows: work, More: true})
			b.noteScan(next, &cfs.Answer{})
		}, reclaimTimeout},
		{"the next scan is incomplete", func(b *ledgerBed) {
			b.noteScan(first, &cfs.Answer{Windows: work})
			b.noteScan(first, &cfs.Answer{More: true})
		}, reclaimTimeout},
		{"the next scan found nothing", func(b *ledgerBed) {
			b.noteScan(first, &cfs.Answer{Windows: work})
			b.noteScan(first, &cfs.Answer{More: true})
			b.noteScan(next, &cfs.Answer{})
		}, fullAfter},
	} {
		t.Run(tc.name, func(t *testing.T) {
			b := newLedgerBed(t, 64<<20)
			b.cluster.free = 0
			tc.setup(b)
			need := &wirepb.SpaceRequest{Need: 4096}
			if b.ask(0, 1, need).Full || b.ask(tc.wait, 1, need).Full {
				t.Errorf("the cluster is reported full within %v", tc.wait)
			}
			if !b.ask(time.Millisecond, 1, need).Full {
				t.Errorf("the cluster is not reported full after %v", tc.wait)
			}
		})
	}
}

func TestLedgerMeasuresOnceForAllSessionsAfterAnElection(t *testing.T) {
	b := newLedgerBed(t, 1<<40)
	var sessions []cfs.SessionID
	for id := range cfs.SessionID(1000) {
		sessions = append(sessions, id+1)
	}
	b.elect(sessions...)
	measure, measurements := b.measure, 0
	b.measure = func() (space, error) { measurements++; return measure() }
	var last *wirepb.SpaceGrant
	for _, id := range sessions {
		last = b.ask(0, id, &wirepb.SpaceRequest{Limit: 1 << 20})
	}
	if measurements != 2 || last.Share == 0 {
		t.Errorf("%d measurements, want one at each end; the last session got %v", measurements, last)
	}
}

// Sessions go on reserving and committing while a measurement runs, and its result is old when it
// arrives.
func TestLedgerCountsGrantsDuringAMeasurement(t *testing.T) {
	const capacity, need = 64 << 20, 1 << 20
	b := newLedgerBed(t, capacity)
	b.remeasure(b.now)
	var spent [8]uint64
	writeAll := func() {
		for progress := true; progress; {
			progress = false
			for i, n := range spent {
				r := &wirepb.SpaceRequest{Spent: n, Used: n, Limit: b.accounts[cfs.SessionID(i+1)].limit, Need: need}
				if g, err := b.report(cfs.SessionID(i+1), r, b.now, b.now); err == nil && g.Limit >= n+need {
					if b.cluster.free < need {
						t.Fatal("space was promised twice")
					}
					spent[i], b.cluster.free, progress = n+need, b.cluster.free-need, true
				}
			}
		}
	}
	b.measure = func() (space, error) {
		old := b.cluster
		writeAll()
		return old, nil
	}
	for range 20 {
		b.remeasure(b.now)
		writeAll()
	}
	if b.cluster.free > capacity/4 {
		t.Errorf("%d bytes stay free", b.cluster.free)
	}
}

func TestLedgerRefusesOnlyAfterANewMeasurement(t *testing.T) {
	b := newLedgerBed(t, 1<<30)
	b.cluster.free = 0
	b.remeasure(b.now)
	b.cluster.free = 1 << 29 // A file has been deleted.
	later, r := b.now.Add(time.Minute), &wirepb.SpaceRequest{Need: 1 << 20}
	if g, err := b.report(1, r, later, later); err != errMeasureFirst {
		t.Fatalf("report = %v, %v by an old measurement", g, err)
	}
	b.remeasure(later)
	b.measure = nil // A need that fits waits for no measurement, however old the last one is.
	if g, err := b.report(1, r, later.Add(time.Minute), later.Add(time.Minute)); err != nil || g.Limit < r.Need {
		t.Errorf("report = %v, %v", g, err)
	}
}
