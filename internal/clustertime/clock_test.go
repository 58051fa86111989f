package clustertime

import (
	"testing"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/invariants"
	"github.com/claudefs/claudefs/internal/testkit"
)

func TestRead(t *testing.T) {
	const (
		h = time.Hour
		// These stand for voters that were never heard, and that send no clock.
		down, older time.Duration = -1, -2
	)
	for name, c := range map[string]struct {
		clocks      []time.Duration // from the right time; the first is the leader's
		state, want time.Duration
		silence     time.Duration
		trusted     bool
	}{
		"alone":                              {clocks: []time.Duration{h}, want: h, trusted: true},
		"slight skew":                        {clocks: []time.Duration{time.Minute, 0, 0}, want: time.Minute, trusted: true},
		"leader ahead":                       {clocks: []time.Duration{8 * h, time.Second, 0}, trusted: true},
		"leader behind":                      {clocks: []time.Duration{-8 * h, 0, 0}, trusted: true},
		"follower ahead":                     {clocks: []time.Duration{0, 8 * h, 0}, trusted: true},
		"two of five ahead":                  {clocks: []time.Duration{h, h, 0, 0, 0}, trusted: true},
		"two voters, leader ahead":           {clocks: []time.Duration{h, 0}},
		"two voters, follower behind":        {clocks: []time.Duration{0, -h}},
		"one down, leader ahead":             {clocks: []time.Duration{h, 0, down}},
		"older release":                      {clocks: []time.Duration{h, older, older}, want: h, trusted: true},
		"state ahead":                        {clocks: []time.Duration{0, 0, 0}, state: h},
		"all differ behind the state":        {clocks: []time.Duration{-2 * h, -h, -3 * h}, want: -h},
		"leader wakes up with a wrong clock": {clocks: []time.Duration{h, 0, 0}, silence: 2 * confirmsFor},
	} {
		testkit.Bubble(t, func(t *testing.T) {
			clock := New(func() time.Time { return time.Now().Add(c.clocks[0]) })
			clock.SetState(time.Now().Add(c.state).UnixNano())
			var others []cfs.NodeID
			for i, offset := range c.clocks[1:] {
				others = append(others, cfs.NodeID(i))
				switch offset {
				case down:
				case older:
					clock.Hear(cfs.NodeID(i), 0)
				default:
					clock.Hear(cfs.NodeID(i), time.Now().Add(offset).UnixNano())
				}
			}
			clock.SetVoters(others)
			time.Sleep(c.silence)
			r := clock.Read()
			if got := time.Until(r.Time); got != c.want || (r.Distrust() == nil) != c.trusted {
				t.Errorf("%s: off by %v, want %v; distrust: %v", name, got, c.want, r.Distrust())
			}
		})
	}
}

func TestNowDoesNotAllocate(t *testing.T) {
	if invariants.Race {
		t.Skip("the race detector allocates")
	}
	clock := New(time.Now)
	clock.SetVoters([]cfs.NodeID{2, 3})
	clock.Hear(2, 1)
	if n := testing.AllocsPerRun(100, func() { clock.Now() }); n != 0 {
		t.Errorf("got %v allocations", n)
	}
}
