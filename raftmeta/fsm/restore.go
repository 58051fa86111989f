package fsm

import (
	"time"

	"github.com/claudefs/claudefs/cfs"
)

// Devices hold session IDs, feed positions and epochs from every history that followed a backup,
// including earlier restores of it. A restore cannot read the devices of other servers, so it
// advances these counters with the wall clock, far faster than a cluster does.
const (
	// clockStartNS is the start of 2025, and clockSpan the time until the counters run out.
	clockStartNS = 1735689600 * int64(time.Second)
	clockSpan    = 60 * 365 * 24 * time.Hour

	nsPerSession = 32
	feedPerNS    = 8
	nsPerEpoch   = uint64(time.Second / 2)

	// The elapsed time is extended by a random part of clockJitter, so that two restores differ
	// even if they read the same time. If the clock is evidently wrong, a random part of
	// unknownElapsed replaces it.
	clockJitter    = uint64(time.Second / 2)
	unknownElapsed = uint64(30 * 24 * time.Hour)
)

// Restore holds the additional inputs for the recovery of a state that was loaded from a backup.
type Restore struct {
	BackupNS int64 // when the backup was taken
	Seen     DeviceMarks
	// NodeKey, if set, is enrolled as the survivor's only key.
	NodeKey string
}

// DeviceMarks are the highest values of the counters that devices store.
type DeviceMarks struct {
	Session cfs.SessionID
	FeedPos uint64
	Epoch   cfs.Epoch
}

// restoreSteps advances the counters that devices store.
func (t *tx) restoreSteps(r *Recovery) counterSteps {
	taken := uint64(max(r.Restore.BackupNS, clockStartNS) - clockStartNS)
	elapsed := uint64(r.StampNS-r.Restore.BackupNS) + r.Random%clockJitter
	if r.StampNS <= r.Restore.BackupNS {
		elapsed = uint64(time.Hour) + r.Random%unknownElapsed
	}
	if elapsed > uint64(clockSpan) || taken+elapsed > uint64(clockSpan) {
		t.Fail(cfs.Errorf("restore", cfs.Invalid, "the time of the backup or of this machine is implausible: check the clock"))
	}
	// A counter keeps any lead that recoveries have given it over the clock. If a device shows that
	// the result is still too low, the counter takes a recovery's step from there.
	advance := func(old, atBackup, since, seen uint64, skip func(uint64) uint64) uint64 {
		if next := max(old, atBackup) + since + 1; next > seen+1 {
			return next
		}
		return skip(seen)
	}
	seen, skip := r.Restore.Seen, recoverySteps(r.Random)
	return counterSteps{
		session: func(old uint64) uint64 {
			return advance(old, taken/nsPerSession, elapsed/nsPerSession, uint64(seen.Session), skip.session)
		},
		feed: func(old uint64) uint64 {
			return advance(old, taken*feedPerNS, elapsed*feedPerNS, seen.FeedPos, skip.feed)
		},
		epoch: func(old uint64) uint64 {
			return advance(old, taken/nsPerEpoch, elapsed/nsPerEpoch, uint64(seen.Epoch), skip.epoch)
		},
	}
}
