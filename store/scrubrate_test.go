package store

import "testing"

func TestScrubRateFollowsStoredBytes(t *testing.T) {
	const least = 32 << 20
	for _, tc := range []struct {
		adaptive                 bool
		configured, stored, want int64
	}{
		{true, least, 1e12, least},
		{true, least, 30e12, int64(30e12) / (18 * 3600)},
		{false, least, 30e12, least},
		{true, 0, 30e12, 0},
	} {
		s := New(Config{ScrubBytesPerSecond: tc.configured, AdaptiveScrub: tc.adaptive})
		if got := s.scrubRate(tc.stored); got != tc.want {
			t.Errorf("%+v: got %d", tc, got)
		}
	}
}
