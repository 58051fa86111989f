package fsm

import (
	"math"
	"testing"
	"time"
)

func TestRestoreCountersFollowTheClock(t *testing.T) {
	const backupNS = clockStartNS + int64(1000*time.Hour)
	type counters [3]uint64
	restore := func(old counters, after time.Duration, random uint64, seen DeviceMarks) (counters, error) {
		tx := &tx{}
		s := tx.restoreSteps(&Recovery{StampNS: backupNS + int64(after), Random: random, Restore: &Restore{BackupNS: backupNS, Seen: seen}})
		return counters{s.session(old[0]), s.feed(old[1]), s.epoch(old[2])}, tx.Err()
	}
	wantAbove := func(what string, got, low counters) {
		t.Helper()
		if got[0] <= low[0] || got[1] <= low[1] || got[2] <= low[2] {
			t.Errorf("%s: %v is not above %v", what, got, low)
		}
	}
	// The second state has been restored and recovered before, so it leads the clock.
	for _, old := range []counters{{5, 100, 3}, {1 << 50, 1 << 60, 1 << 30}} {
		first, _ := restore(old, time.Hour, clockJitter-1, DeviceMarks{})
		wantAbove("the first restore", first, counters{old[0] + 1e9, old[1] + 1e12, old[2] + 1000})
		second, _ := restore(old, time.Hour+2*time.Second, 0, DeviceMarks{})
		wantAbove("a restore 2 s later", second, first)

		steps := recoverySteps(math.MaxUint64)
		recovered := counters{steps.session(first[0]), steps.feed(first[1]), steps.epoch(first[2])}
		later, _ := restore(old, 11*time.Hour, 0, DeviceMarks{})
		wantAbove("a restore after a recovery", later, recovered)

		early, _ := restore(old, -time.Hour, 0, DeviceMarks{})
		wantAbove("with a clock before the backup", early, old)
	}
	seen := DeviceMarks{Session: 1 << 54, FeedPos: 1 << 62, Epoch: 1 << 31}
	got, _ := restore(counters{}, time.Hour, 0, seen)
	wantAbove("with devices ahead of the clock", got, counters{1<<54 + 1e9, 1<<62 + 1e9, 1<<31 + 1000})
	if _, err := restore(counters{}, clockSpan, 0, DeviceMarks{}); err == nil {
		t.Error("accepted a time at which the counters overflow")
	}
}
