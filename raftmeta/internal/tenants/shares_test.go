package tenants

import (
	"testing"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/ratelimit"
	"github.com/claudefs/claudefs/internal/testkit"
)

func TestSharesFollowTheSessions(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		var s shares
		team, limit, busy := subject{grant: 1}, cfs.RateLimit{Ops: 100}, cfs.RateLimit{Ops: ratelimit.Unbounded}
		want := func(after time.Duration, share uint64, waiting int) {
			t.Helper()
			time.Sleep(after)
			if got := s.report(team, limit, 1, busy); got.Ops != share || s.waiting(team) != waiting {
				t.Errorf("the share is %d with %d waiting, want %d with %d", got.Ops, s.waiting(team), share, waiting)
			}
		}
		s.report(team, limit, 2, busy)
		s.report(team, limit, 3, cfs.RateLimit{Ops: 20})
		want(2*shareTTL, 40, 2)
		want(demandTTL, 100, 1)
	})
}
