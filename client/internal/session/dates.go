package session

import (
	"sync/atomic"
	"time"

	"github.com/claudefs/claudefs/internal/clustertime"
)

// maxDateError is the error of a reading of the cluster's time that Dates accepts.
const maxDateError = 2 * time.Second

// Dates gives the times of files. Leases and deadlines must not use it.
type Dates struct {
	// Jump, if set, is added to the wall clock, for tests.
	Jump func() time.Duration

	boot func() int64 // CLOCK_BOOTTIME
	last atomic.Pointer[dateReading]
}

// dateReading is the cluster's time at a local moment.
type dateReading struct {
	clusterNS, bootNS int64
	local             time.Time // used only for its monotonic reading
}

// NS returns the date of a local time: its wall clock if that is within clustertime.Tolerance of
// the cluster's time or that is unknown, and otherwise the cluster's time.
func (d *Dates) NS(t time.Time) int64 {
	own := t.UnixNano()
	if d.Jump != nil {
		own += int64(d.Jump())
	}
	r := d.last.Load()
	agrees := func(ns int64) bool { return time.Duration(ns-own).Abs() <= clustertime.Tolerance }
	if r == nil || agrees(r.clusterNS+int64(t.Sub(r.local))) {
		return own
	}
	// The monotonic clock stands still while the machine is suspended, and this one does not.
	if ns := r.clusterNS + d.boot() - r.bootNS - int64(time.Since(t)); !agrees(ns) {
		return ns
	}
	return own
}

// note records the time in the reply to a heartbeat that was sent at sentNS of CLOCK_BOOTTIME.
// Without a time, the last reading stays in use.
func (d *Dates) note(clusterNS, sentNS int64) {
	bootNS := d.boot()
	if clusterNS == 0 || bootNS-sentNS > int64(maxDateError) {
		return
	}
	// Keeping a reading that is still right keeps the network's jitter out of the order of dates.
	if r := d.last.Load(); r == nil || time.Duration(r.clusterNS+bootNS-r.bootNS-clusterNS).Abs() > maxDateError {
		d.last.Store(&dateReading{clusterNS, bootNS, time.Now()})
	}
}
