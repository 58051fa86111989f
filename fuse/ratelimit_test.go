package fuse

import (
	"testing"
	"time"

	"github.com/claudefs/claudefs/internal/ratelimit"
	"github.com/claudefs/claudefs/internal/testkit"
)

func TestRateLimitDoesNotUseUpTheTimeout(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		r := &request{fs: &fileSystem{}, start: time.Now()}
		r.fs.timeoutNS.Store(int64(time.Second))
		var b ratelimit.Bucket
		b.SetRate(10)
		b.Charge(100)
		if err := b.Wait(r, 1); err != nil {
			t.Error(err)
		}
		if <-r.Done(); !r.late.Load() {
			t.Error("the request did not time out after the wait")
		}
	})
}
