package kernel

import (
	"slices"
	"time"
)

const (
	// forgetPause is how long FORGETs gather in the kernel. It holds about 15 unlinks.
	forgetPause = time.Millisecond
	// A FORGET continues a burst if it comes within burstPauses of the previous one.
	burstPauses = 3
	// suspendPauses is how long the reader does not pause after it has found a reason not to. It
	// keeps the search for running requests off the path of each FORGET.
	suspendPauses = 10
)

// forgetPacer makes the io_uring transport's reader of /dev/fuse pause in a burst of FORGETs, so
// that the kernel joins them instead of waking the reader for each unlink.
//
// An INTERRUPT comes through the same queue. The reader therefore pauses only if every running
// request began after the previous FORGET, which leaves out all that are waiting for something.
//
// Dev has no pacer, because its FORGETs share that queue with all requests.
type forgetPacer struct {
	pause   time.Duration
	running func() []uint64 // returns the unique numbers of the running requests

	checkedAt      time.Time
	wasRunning     []uint64 // at checkedAt, sorted
	suspendedUntil time.Time
}

// afterForget returns how long the reader may pause after a FORGET.
func (p *forgetPacer) afterForget(now time.Time) time.Duration {
	if now.Before(p.suspendedUntil) {
		return 0
	}
	inBurst, before := now.Sub(p.checkedAt) <= burstPauses*p.pause, p.wasRunning
	p.checkedAt, p.wasRunning = now, p.running()
	slices.Sort(p.wasRunning)
	if !inBurst {
		return 0
	}
	for _, unique := range p.wasRunning {
		if _, old := slices.BinarySearch(before, unique); old {
			p.suspend(now)
			return 0
		}
	}
	return p.pause
}

// suspend stops the pauses for a while.
func (p *forgetPacer) suspend(now time.Time) { p.suspendedUntil = now.Add(suspendPauses * p.pause) }
