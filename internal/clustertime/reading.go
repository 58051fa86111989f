package clustertime

import (
	"time"

	"github.com/claudefs/claudefs/cfs"
)

// Tolerance is how far two clocks may differ and still agree.
const Tolerance = time.Minute

// Reading is the cluster's time at one moment.
type Reading struct {
	Time time.Time
	// Agreed is set if most voters confirm Time. Otherwise it is a guess.
	Agreed bool
	// StateLead is how far the state's time is ahead of Time, or 0.
	StateLead time.Duration
}

// StateIsAhead reports whether the state has a time that the clocks have not reached. Either they
// were ahead, or they are behind now.
func (r Reading) StateIsAhead() bool { return r.StateLead > Tolerance }

// Distrust returns why nothing may be deleted by its age at present, or nil.
func (r Reading) Distrust() error {
	switch {
	case !r.Agreed:
		return cfs.Errorf("", cfs.Busy, "no majority of the voters agrees on the time within a minute")
	case r.StateIsAhead():
		return cfs.Errorf("", cfs.Busy, "the cluster's state is dated %s, ahead of its clocks", r.Time.Add(r.StateLead).UTC().Format(time.RFC3339))
	}
	return nil
}
