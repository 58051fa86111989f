package session

import (
	"testing"
	"time"

	"github.com/claudefs/claudefs/internal/testkit"
)

func TestDatesFollowTheClusterOnlyWhenFarOff(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		var jump, suspended time.Duration
		start := time.Now()
		d := Dates{Jump: func() time.Duration { return jump }, boot: func() int64 { return int64(time.Since(start) + suspended) }}
		want := func(what string, offset time.Duration) {
			t.Helper()
			if got := time.Until(time.Unix(0, d.NS(time.Now()))); got != offset {
				t.Errorf("%s: the date is off by %v, want %v", what, got, offset)
			}
		}
		jump = time.Hour
		want("without a reading", time.Hour)
		d.note(time.Now().UnixNano(), d.boot())
		time.Sleep(time.Hour)
		want("far ahead", 0)
		d.note(0, d.boot())
		d.note(1, d.boot()-int64(time.Minute))
		want("after an empty and a late reading", 0)
		jump = -time.Minute
		want("slightly behind", -time.Minute)
		jump, suspended = 8*time.Hour, 8*time.Hour
		want("after a suspension", 8*time.Hour)
	})
}
