package lease

import (
	"testing"
	"time"

	"github.com/claudefs/claudefs/cfs"
)

const (
	slicedDir = cfs.Ino(7)
	outsider  = cfs.SessionID(9999)
	// directGap is the time between two changes without slices.
	directGap = time.Millisecond
)

// sliceDriver plays sessions 1 to n, which always have a change to make.
type sliceDriver struct {
	TimeSlices
	n   int
	now time.Duration
}

func (d *sliceDriver) admitted(id cfs.SessionID) bool {
	moved, _ := d.Admit(id, slicedDir, d.now)
	return moved == nil
}

// probe makes direct changes until one is offered a slice, and returns its session and the time
// until then. The session is 0 if that does not happen within limit.
func (d *sliceDriver) probe(gap, limit time.Duration) (cfs.SessionID, time.Duration) {
	for i, start := 0, d.now; d.now-start < limit; i++ {
		d.now += gap
		if id := cfs.SessionID(1 + i%d.n); d.request(id, slicedDir, d.now) {
			return id, d.now - start
		}
	}
	return 0, 0
}

// start begins a rotation, with all other members queued, and returns whose turn it is.
func (d *sliceDriver) start() (cfs.SessionID, time.Duration) {
	first, waited := d.probe(directGap, time.Minute)
	for id := range d.n {
		d.admitted(cfs.SessionID(id + 1))
	}
	return first, waited
}

// take has a session acquire the lease, which takes handover.
func (d *sliceDriver) take(t *testing.T, id cfs.SessionID, handover time.Duration) {
	t.Helper()
	table := NewTable(Config{Term: 1, LeaseTime: time.Hour, MaxKeys: 8, MaxAll: 8})
	table.AddSession(id, true)
	table.sessions[id].adopted, table.sessions[id].deadline = true, time.Hour
	var c Change
	table.Begin(&c, id, false, nil, d.now)
	if !d.Take(table, &c, slicedDir, d.now) {
		t.Fatalf("session %d does not get the lease in its turn", id)
	}
	d.now += handover
	d.Start(id, slicedDir, d.now)
}

// hold commits the changes of a slice, waits for the timeout that Admit gives the next member, and
// queues the holder again. It returns that next member, or 0 if the rotation has stopped.
func (d *sliceDriver) hold(id cfs.SessionID, changes int) cfs.SessionID {
	r := d.dirs[slicedDir]
	if !r.isRotating() {
		return 0
	}
	next := r.queue[0].id
	_, timeout := d.Admit(next, slicedDir, d.now)
	d.now += timeout
	for range changes {
		d.Count(id, slicedDir, d.now)
	}
	if d.admitted(id) || !d.admitted(next) {
		return 0
	}
	return next
}

func TestSlicesNeedSeveralBusySessions(t *testing.T) {
	for n, gap := range map[int]time.Duration{1: directGap, 2: 20 * time.Millisecond, maxMembers + 1: directGap, 1000: directGap / 4} {
		d := sliceDriver{n: n}
		if id, _ := d.probe(gap, 3*time.Second); id != 0 {
			t.Errorf("%d sessions with a change every %v get slices", n, gap)
		}
		if got := len(d.dirs[slicedDir].members); got > maxMembers+1 {
			t.Errorf("%d of %d sessions are tracked", got, n)
		}
	}
}

func TestSlicesRotateFairlyWithinARound(t *testing.T) {
	const handover = 3 * time.Millisecond
	for _, n := range []int{2, 5, 8, 32, 64, maxMembers} {
		d := sliceDriver{n: n}
		id, _ := d.start()
		var order []cfs.SessionID
		var began []time.Duration
		for i := range 3 * n {
			order, began = append(order, id), append(began, d.now)
			if want := min(time.Duration(n)*maxSlice, roundLength) + time.Duration(n)*handover; i >= n && (order[i-n] != id || d.now-began[i-n] != want) {
				t.Fatalf("%d members: turn %d is of %d, %v after that of %d; want %v", n, i, id, d.now-began[i-n], order[i-n], want)
			}
			d.take(t, id, handover)
			if id = d.hold(id, 100); id == 0 {
				t.Fatalf("%d members: the rotation stopped in turn %d", n, i)
			}
			for other := cfs.SessionID(1); int(other) <= n; other++ {
				if d.admitted(other) != (other == id) {
					t.Fatalf("%d members: wrong admission of %d in the turn of %d", n, other, id)
				}
			}
			if !d.admitted(outsider) {
				t.Fatal("a session that is no member waits")
			}
		}
	}
}

func TestSlicesSurviveOneSlowTurnAndRareRecalls(t *testing.T) {
	d := sliceDriver{n: 8}
	id, _ := d.start()
	for i := range 100 {
		d.take(t, id, 0)
		if i%5 == 0 {
			d.NoteRecall(outsider, slicedDir, d.now)
		}
		if id = d.hold(id, 100*((i+1)%4)); id == 0 {
			t.Fatalf("the rotation stopped in turn %d", i)
		}
	}
}

func TestReturnEndsSliceUnlessRecalled(t *testing.T) {
	d := sliceDriver{n: 2}
	id, _ := d.start()
	d.take(t, id, 0)
	d.NoteRecall(outsider, slicedDir, d.now)
	if d.End(id, slicedDir, d.now); d.admitted(3 - id) {
		t.Error("another session's recall has ended the slice")
	}
	d.take(t, id, 0)
	if d.End(id, slicedDir, d.now); !d.admitted(3 - id) {
		t.Error("the next member waits for an idle holder")
	}
}

func TestSlicesStop(t *testing.T) {
	for name, c := range map[string]struct {
		fail    func(*sliceDriver, cfs.SessionID)
		backOff bool
	}{
		"slower than the baseline": {func(d *sliceDriver, id cfs.SessionID) {
			d.take(t, id, 0)
			for range 3 {
				id = d.hold(id, 10)
				d.take(t, id, 0)
			}
		}, true},
		"needed by another session": {func(d *sliceDriver, _ cfs.SessionID) {
			for range maxInterruptions + 1 {
				d.NoteRecall(outsider, slicedDir, d.now)
			}
		}, true},
		"stalled handover": {func(d *sliceDriver, id cfs.SessionID) {
			d.take(t, id, maxTurnWait)
			d.admitted(id)
		}, true},
		"unused turn": {func(d *sliceDriver, id cfs.SessionID) {
			d.now += takeWithin
			d.admitted(id)
		}, false},
		"more members than were measured": {func(d *sliceDriver, _ cfs.SessionID) {
			for id := range cfs.SessionID(5) {
				d.request(outsider+id, slicedDir, d.now)
			}
			d.now += 2 * memberFor
		}, false},
	} {
		d, want := sliceDriver{n: 4}, minProbe
		for i := range 8 {
			id, waited := d.start()
			if waited.Truncate(minProbe) != want {
				t.Errorf("%s: rotation %d began after %v, want %v", name, i, waited, want)
			}
			moved, timeout := d.Admit(d.dirs[slicedDir].queue[2].id, slicedDir, d.now)
			c.fail(&d, id)
			select {
			case <-moved:
			default:
				t.Fatalf("%s: a member still waits", name)
			}
			if d.dirs[slicedDir].isRotating() || timeout > maxTurnWait {
				t.Fatalf("%s: the rotation goes on, or a wait of %v is too long", name, timeout)
			}
			if c.backOff {
				want = min(2*want, maxProbe)
			}
		}
	}
}
