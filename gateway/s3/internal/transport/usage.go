package transport

import (
	"sync/atomic"
	"time"
)

// usage is the state of a connection: busy, evicted, or else the time on the listener's clock from
// which it counts as idle. The connection's goroutine moves it between busy and idle, and the
// listener from idle to evicted, which is final.
type usage struct{ state atomic.Int64 }

const (
	busy    = 0
	evicted = -1
)

// rest makes a busy connection idle from the given time.
func (u *usage) rest(since time.Duration) { u.state.CompareAndSwap(busy, int64(max(since, 1))) }

// resume makes the connection busy, and reports whether it has not been evicted.
func (u *usage) resume() bool {
	state := u.state.Load()
	return state != evicted && u.state.CompareAndSwap(state, busy)
}

// idleSince returns the time from which the connection counts as idle, which may be in the future.
func (u *usage) idleSince() (since time.Duration, ok bool) {
	state := u.state.Load()
	return time.Duration(state), state != busy && state != evicted
}

// evict reports whether the connection was still idle since the given time, and is now evicted.
func (u *usage) evict(since time.Duration) bool { return u.state.CompareAndSwap(int64(since), evicted) }
