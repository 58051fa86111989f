package stream

import (
	"testing"
	"time"
)

// modelLink sends fetches one after another, and delivers each a round trip later.
type modelLink struct {
	window
	now, idleAt time.Time
	inFlight    [][2]time.Time // start and end
}

// run keeps the window full for a while, and returns the rate of the second half in bytes per
// second.
func (l *modelLink) run(d time.Duration, bandwidth float64, roundTrip time.Duration) float64 {
	const fetchBytes = 4 << 20
	counted, half := 0.0, l.now.Add(d/2)
	for end := l.now.Add(d); l.now.Before(end); l.inFlight = l.inFlight[1:] {
		for uint64(len(l.inFlight)+1)*fetchBytes <= l.size() {
			if l.idleAt.Before(l.now) {
				l.idleAt = l.now
			}
			l.idleAt = l.idleAt.Add(time.Duration(fetchBytes / bandwidth * float64(time.Second)))
			l.inFlight = append(l.inFlight, [2]time.Time{l.now, l.idleAt.Add(roundTrip)})
		}
		l.now = l.inFlight[0][1]
		l.observe(fetchBytes, l.inFlight[0][0], l.now, false)
		if l.now.After(half) {
			counted += fetchBytes
		}
	}
	return counted / (d / 2).Seconds()
}

func TestWindowFollowsBandwidthAndDelay(t *testing.T) {
	for _, c := range []struct {
		name      string
		bandwidth float64
		roundTrip time.Duration
		most      uint64
	}{
		{"slow", 10e6, 100 * time.Millisecond, minWindow},
		{"fast and near", 3e9, time.Millisecond, minWindow},
		{"10 Gbit/s across a continent", 1.25e9, 70 * time.Millisecond, 200 << 20},
		{"25 Gbit/s across an ocean", 3e9, 100 * time.Millisecond, maxWindow},
	} {
		l := &modelLink{now: time.Unix(1, 0)}
		if got := l.run(10*time.Minute, c.bandwidth, c.roundTrip); got < 0.95*c.bandwidth || l.size() > c.most {
			t.Errorf("%s: %.0f MB/s with a window of %d MiB", c.name, got/1e6, l.size()>>20)
		}
		l.run(10*time.Minute, 10e6, c.roundTrip)
		if l.size() != minWindow {
			t.Errorf("%s: the window stays at %d MiB after the link has slowed down", c.name, l.size()>>20)
		}
	}
}

func TestWindowLearnsALongerRouteAfterAPause(t *testing.T) {
	l := &modelLink{now: time.Unix(1, 0)}
	l.run(time.Minute, 1.25e9, time.Millisecond)
	const roundTrip = 100 * time.Millisecond
	l.now, l.inFlight = l.now.Add(time.Minute), nil
	l.observe(leastFetch, l.now.Add(-roundTrip), l.now, true)
	if got := l.run(time.Minute, 1.25e9, roundTrip); got < 1.2e9 {
		t.Errorf("%.0f MB/s with a window of %d MiB", got/1e6, l.size()>>20)
	}
}
