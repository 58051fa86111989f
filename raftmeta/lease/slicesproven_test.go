package lease

import (
	"testing"
	"time"

	"github.com/claudefs/claudefs/cfs"
)

// rotateFor runs turns with the same number of changes in each, and returns whose turn is next. The
// baseline has 40 in that time.
func (d *sliceDriver) rotateFor(t *testing.T, turns, changes int) cfs.SessionID {
	id, _ := d.start()
	for range turns {
		d.take(t, id, 0)
		if id = d.hold(id, changes); id == 0 {
			t.Fatal("the rotation has stopped")
		}
	}
	return id
}

// endByReaders stops a rotation as a failure, as the readers of a job's next phase do.
func (d *sliceDriver) endByReaders() {
	for range maxInterruptions + 1 {
		d.NoteRecall(outsider, slicedDir, d.now)
	}
}

func (d *sliceDriver) startsAtOnce() bool {
	_, waited := d.start()
	return waited <= 2*directGap
}

func TestProvenBaselineStartsNextBurst(t *testing.T) {
	for name, c := range map[string]struct {
		changes int // in each slice of the first burst
		pause   time.Duration
		atOnce  bool
	}{
		"members remain":     {100, burstGap, true},
		"members expired":    {100, 10 * memberFor, true},
		"same burst":         {100, 0, false},
		"old baseline":       {100, baselineLife, false},
		"slices gained none": {40, 10 * memberFor, false},
	} {
		d := sliceDriver{n: 8}
		d.rotateFor(t, 16, c.changes)
		d.endByReaders()
		d.now += c.pause
		if got := d.startsAtOnce(); got != c.atOnce {
			t.Errorf("%s: starts at once: %t, want %t", name, got, c.atOnce)
		}
	}
}

func TestProvenBaselineStartsOneRotation(t *testing.T) {
	d := sliceDriver{n: 8}
	d.rotateFor(t, 16, 100)
	for i, want := range []bool{true, false} {
		d.endByReaders()
		d.now += 2 * memberFor
		if got := d.startsAtOnce(); got != want {
			t.Errorf("burst %d starts at once: %t, want %t", i+2, got, want)
		}
	}
}

func TestProvenBaselineDoesNotCoverMoreMembers(t *testing.T) {
	d := sliceDriver{n: 4}
	d.rotateFor(t, 16, 100)
	d.endByReaders()
	for id := range cfs.SessionID(5) {
		d.request(outsider+id, slicedDir, d.now)
	}
	d.now += burstGap
	if d.startsAtOnce() {
		t.Error("9 members start with the baseline of 4")
	}
}

func TestFirstTurnOfABurstOutlastsItsFirstChange(t *testing.T) {
	d := sliceDriver{n: 8}
	d.rotateFor(t, 16, 100)
	d.endByReaders()
	d.now += burstGap
	id, _ := d.start()
	d.now += minProbe
	if d.admitted(id%8 + 1) {
		t.Fatal("the rotation has stopped before its first turn")
	}
	d.take(t, id, 0)
}
