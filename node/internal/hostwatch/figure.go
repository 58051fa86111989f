package hostwatch

import (
	"slices"
	"time"
)

const (
	// windows is the number of consecutive windows that must be slow for a figure to be slow.
	windows = 3
	// maxAge is how long a figure stays valid without a new window.
	maxAge = 10 * time.Minute
	// A time of at least minSuspect is put down to busy CPUs unless it is lagFactor times the
	// scheduling delay. Shorter times are kept, because peers are compared with them.
	minSuspect = 5 * time.Millisecond
	lagFactor  = 10
)

// figure is the shortest time of the last few windows.
type figure struct {
	current time.Duration // the shortest of the open window, or 0
	closed  [windows]time.Duration
	updated time.Time
}

func (f *figure) observe(d time.Duration) {
	if f.current == 0 || d < f.current {
		f.current = max(d, 1)
	}
}

// closeWindow ends a window in which goroutines woke up late by lag on average.
func (f *figure) closeWindow(lag time.Duration) {
	d := f.current
	f.current = 0
	if d == 0 || d >= minSuspect && d < lagFactor*lag {
		return
	}
	copy(f.closed[1:], f.closed[:])
	f.closed[0], f.updated = d, time.Now()
}

// nanoseconds returns the figure, or 0 if it is unknown.
func (f *figure) nanoseconds() uint64 {
	if time.Since(f.updated) > maxAge {
		return 0
	}
	return uint64(slices.Min(f.closed[:]))
}
