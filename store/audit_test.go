package store

import (
	"testing"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/nvme"
)

func TestAuditLimitsUncommittedBytesPerSession(t *testing.T) {
	const allowed = maxUncommittedBytes / cfs.MaxShardSize
	var a audit
	for session, shards := range []int{allowed, allowed + 3, allowed} {
		rec := nvme.Record{Key: nvme.Key{Stripe: cfs.StripeID{Session: cfs.SessionID(session + 1)}}, Len: cfs.MaxShardSize}
		for range shards {
			a.addDead(&rec, true, 1)
		}
	}
	if a.dead != 3*allowed+3 || a.unexplained(0) != 3*cfs.MaxShardSize {
		t.Errorf("%d dead shards and %d unexplained bytes, want %d and 3 shards", a.dead, a.unexplained(0), 3*allowed+3)
	}
}

// A power cut can leave a put on the device that the list of uncommitted writes lacks.
func TestOneUnlistedShardNeverStopsReclaim(t *testing.T) {
	var a audit
	a.addDead(&nvme.Record{Key: nvme.Key{Stripe: cfs.StripeID{Session: 1}}, Len: cfs.MaxShardSize}, false, 1)
	for _, capacity := range []int64{4 << 20, 16 << 20, 30 << 40} {
		if limit := new(reclaimGuard).limit(nvme.LogStats{CapacityBytes: capacity}); a.unexplained(0) > limit {
			t.Errorf("a device of %d bytes tolerates %d bytes, less than a shard of %d", capacity, limit, a.unexplained(0))
		}
	}
}
