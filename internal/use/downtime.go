package use

import (
	"slices"
	"time"
)

const (
	// MarkTimeEvery is how long an idle leader leaves the state's time behind, apart from the interval
	// of its checks.
	MarkTimeEvery = time.Hour
	// MinDowntime is the step of the state's time above which the cluster did not run in between, or
	// its clocks jumped. It is part of the replicated behaviour, as is MaxOutages.
	MinDowntime = 2 * MarkTimeEvery
	// MaxOutages bounds an Outages.
	MaxOutages = 64
)

// Outage is a time in which the cluster did not run, or which its clocks skipped.
type Outage struct{ FromNS, ToNS int64 }

// Outages lists a cluster's outages, the oldest first. Its methods do not change the receiver.
type Outages []Outage

// Step returns the outages after the state's time has gone from one value to another.
func (all Outages) Step(fromNS, toNS int64) Outages {
	all = slices.Clone(all)
	if toNS < fromNS {
		all = slices.DeleteFunc(all, func(o Outage) bool { return o.FromNS >= toNS })
		if last := len(all) - 1; last >= 0 {
			all[last].ToNS = min(all[last].ToNS, toNS)
		}
	} else if IsOutage(fromNS, toNS) {
		all = append(all, Outage{fromNS, toNS})
	}
	if len(all) > MaxOutages { // Moving the oldest up to the next can only make files look younger.
		all[1].FromNS -= all[0].ToNS - all[0].FromNS
		all = all[1:]
	}
	return all
}

// IsOutage reports whether a step of the state's time is an outage. A new state has the time 0.
func IsOutage(fromNS, toNS int64) bool { return fromNS != 0 && toNS-fromNS > int64(MinDowntime) }

// Before returns the latest time since which the cluster has run for an age.
func (all Outages) Before(nowNS int64, age time.Duration) int64 {
	before := nowNS - int64(age)
	for _, o := range slices.Backward(all) {
		if o.ToNS > before {
			before -= max(0, min(o.ToNS, nowNS)-o.FromNS)
		}
	}
	return before
}
