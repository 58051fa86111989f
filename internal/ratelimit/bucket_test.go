package ratelimit

import (
	"testing"
	"time"

	"github.com/claudefs/claudefs/internal/testkit"
)

func TestBucketFollowsItsRate(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		var b Bucket
		wantWait := func(n float64, want time.Duration) {
			t.Helper()
			start := time.Now()
			if err := b.Wait(t.Context(), n); err != nil || (time.Since(start)-want).Abs() > creditTime {
				t.Errorf("waited for %v, want %v: %v", time.Since(start), want, err)
			}
		}
		wantWait(1e9, 0)
		b.SetRate(100)
		time.Sleep(time.Minute)
		wantWait(300, 0) // No request is too large.
		wantWait(1e6, 3*time.Second)
		if got := b.Demand(); got != Unbounded {
			t.Errorf("the demand after a wait is %d", got)
		}
		time.AfterFunc(time.Second, func() { b.SetRate(0) })
		wantWait(1, time.Second)
	})
}

func TestFairShare(t *testing.T) {
	for _, c := range []struct {
		limit, want uint64
		demands     []uint64
	}{
		{0, 0, []uint64{5}},
		{100, 100, []uint64{0, Unbounded, 0}},
		{100, 45, []uint64{Unbounded, 10, 60}},
		{2, 1, []uint64{9, 9, 9}},
	} {
		if got := FairShare(c.limit, c.demands); got != c.want {
			t.Errorf("FairShare(%d, %v) = %d, want %d", c.limit, c.demands, got, c.want)
		}
	}
}
