package lease

import (
	"slices"
	"testing"
	"time"

	"github.com/claudefs/claudefs/cfs"
)

const slicedDir = cfs.Ino(7)

// sliceDriver makes requests from several sessions in turn.
type sliceDriver struct {
	TimeSlices
	now time.Duration
}

// next starts the next slice, and returns its holder and the time until then. The holder is 0 if
// none starts within a minute.
func (d *sliceDriver) next(sessions int, gap time.Duration) (cfs.SessionID, time.Duration) {
	for i, start := 0, d.now; d.now-start < time.Minute; i++ {
		d.now += gap
		if id := cfs.SessionID(1 + i%sessions); d.request(id, slicedDir, d.now) {
			d.start(slicedDir, d.now)
			return id, d.now - start
		}
	}
	return 0, 0
}

func (d *sliceDriver) hold(changes int) {
	d.count(slices.Repeat([]Key{{Kind: Name, Ino: slicedDir}}, changes))
	d.now += sliceLength
}

func TestSlicesNeedFewBusySessions(t *testing.T) {
	for sessions, gap := range map[int]time.Duration{1: time.Millisecond, 2: 20 * time.Millisecond, maxMembers + 1: time.Millisecond, 50: time.Millisecond} {
		if id, _ := new(sliceDriver).next(sessions, gap); id != 0 {
			t.Errorf("%d sessions with a change every %v get slices", sessions, gap)
		}
	}
}

func TestSlicesRotateFairly(t *testing.T) {
	var d sliceDriver
	for i := range 9 {
		id, waited := d.next(3, time.Millisecond)
		if int(id) != 1+i%3 || i > 0 && waited > 3*time.Millisecond {
			t.Fatalf("slice %d went to session %d after %v", i, id, waited)
		}
		if delay := d.RecallDelay(id%3+1, slicedDir, d.now); delay != sliceLength {
			t.Errorf("a member recalls after %v", delay)
		}
		d.hold(100)
		if first, second := d.ChangeDelay(id, slicedDir), d.ChangeDelay(id, slicedDir); first != 2*sliceLength || second != 0 {
			t.Errorf("the last holder waits %v and then %v", first, second)
		}
	}
}

func TestSlicesBackOff(t *testing.T) {
	for name, fail := range map[string]func(*sliceDriver){
		"slower than the baseline": func(d *sliceDriver) { d.hold(10) },
		"needed by another session": func(d *sliceDriver) {
			if delay := d.RecallDelay(9, slicedDir, d.now); delay != 0 {
				t.Errorf("a session that is no member waits %v", delay)
			}
		},
	} {
		var d sliceDriver
		for i := range 9 {
			if _, waited := d.next(2, time.Millisecond); waited.Truncate(minProbe) != min(minProbe<<i, maxProbe) {
				t.Errorf("%s: slice %d began after %v", name, i, waited)
			}
			fail(&d)
		}
	}
}
