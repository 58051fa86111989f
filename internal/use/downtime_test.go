package use

import (
	"slices"
	"testing"
	"time"
)

const day = int64(24 * time.Hour)

func TestOutagesDoNotCountTowardsAnAge(t *testing.T) {
	all := Outages{}.Step(0, 10*day).Step(10*day, 10*day+int64(MinDowntime)).Step(20*day, 30*day).Step(35*day, 40*day)
	for age, want := range map[int64]int64{1: 41, 2: 40, 3: 34, 7: 30, 8: 19, 25: 2} {
		if got := all.Before(42*day, time.Duration(age*day)); got != want*day {
			t.Errorf("%d days of running began on day %d, want %d", age, got/day, want)
		}
	}
	if got, want := all.Step(42*day, 25*day), (Outages{{20 * day, 25 * day}}); !slices.Equal(got, want) {
		t.Errorf("after a step back: %v, want %v", got, want)
	}
}

func TestOldOutagesKeepTheirLength(t *testing.T) {
	var all Outages
	for i := range int64(100) {
		all = all.Step((2*i+1)*day, (2*i+2)*day)
	}
	if got := all.Before(200*day, time.Duration(100*day)); len(all) != MaxOutages || got != 0 {
		t.Errorf("%d outages put the start on day %d", len(all), got/day)
	}
}
