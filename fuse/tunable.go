package fuse

import (
	"sync/atomic"
	"time"
)

// tunable is a duration that tests change while the mount is served. It is atomic because the race
// detector cannot see that a request from an io_uring queue follows the system call that caused it.
type tunable struct{ ns atomic.Int64 }

func (t *tunable) get() time.Duration { return time.Duration(t.ns.Load()) }

func (t *tunable) set(d time.Duration) { t.ns.Store(int64(d)) }
