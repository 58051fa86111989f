package store

import (
	"context"
	"errors"
	"slices"
	"sync/atomic"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/nvme"
)

// Reclaim deletes shards because the stripe table lacks them, so a wrong table, such as one
// restored from an old copy, would make it erase the device. Before it deletes a dead shard, it
// therefore sums up the shards that are missing from the table without one of these explanations:
//
//   - The delete feed lists the stripe, or has dropped that many entries that the device missed.
//   - A client wrote the shard since the server started, and has not committed it.
//   - The shard was not committed when the server stopped. See uncommittedWrites.
//
// A slot that names another device is no explanation, because an old copy of the state reuses group
// IDs with other slots.
//
// If the sum is a large part of the device, reclaim stops until an administrator approves it.
const (
	// unexplainedShare is the part of a device's data that may be unexplained: one in this many.
	unexplainedShare = 10
	// toleratedShare is the part of a device's capacity that may be unexplained however little the
	// device holds, up to maxUncommittedBytes. It covers the last writes before a crash.
	toleratedShare = 16
	// maxUncommittedBytes is the most that one session is assumed to leave uncommitted on a device.
	// It equals the default write buffer of a mount.
	maxUncommittedBytes = 256 << 20
)

// errReclaimStopped is the cause of the error from a pass that found too many unexplained shards.
var errReclaimStopped = errors.New("too many shards are missing from the stripe table without a matching delete")

// reclaimGuard is a device's state for the check described above.
type reclaimGuard struct {
	// newest holds each session's highest stripe counter at the time the device was opened. It is
	// read-only, and smaller than the device's index.
	newest       map[cfs.SessionID]uint64
	inFlight     map[cfs.SessionID][]writeRun // uncommitted at the last stop; read-only
	stoppedBytes atomic.Uint64                // unexplained bytes; 0 unless reclaim has stopped
	approved     atomic.Bool                  // the next complete pass skips the check
	// ignorePending is set by an approval. Reclaim cannot delete pending shards, so they would
	// otherwise raise the alarm again.
	ignorePending atomic.Bool
}

// isRecent reports whether a stripe was written after the device was opened, or was in
// flight at that time.
func (g *reclaimGuard) isRecent(stripe cfs.StripeID) bool {
	newest, ok := g.newest[stripe.Session]
	return !ok || stripe.Counter > newest || slices.ContainsFunc(g.inFlight[stripe.Session], func(run writeRun) bool {
		return run.First <= stripe.Counter && stripe.Counter <= run.Last.Stripe.Counter
	})
}

// toleratedBytes returns the unexplained bytes that never stop reclaim. They are at least one
// shard, because a put can reach the device before the list of uncommitted writes names it.
func toleratedBytes(stats nvme.LogStats) int64 {
	return min(max(stats.CapacityBytes/toleratedShare, cfs.MaxShardSize), maxUncommittedBytes)
}

// limit returns the most unexplained bytes with which reclaim proceeds. After a stop it ignores the
// amount of data, so that new writes do not clear the alarm.
func (g *reclaimGuard) limit(stats nvme.LogStats) int64 {
	tolerated := toleratedBytes(stats)
	if g.stoppedBytes.Load() > 0 {
		return tolerated
	}
	return max(tolerated, stats.LiveBytes/unexplainedShare)
}

// audit sums up the shards that the stripe table lacks. They must be added in key order.
type audit struct {
	dead    int64 // shards that reclaim would delete
	pending int64 // bytes of old shards that are not committed
	// The dead shards that no recent write explains. A missed feed entry explains one stripe.
	excessBytes, excessStripes int64
	missed                     uint64 // feed entries that applyFeed has found to be dropped

	sampled    bool          // part of the sums is an estimate
	remembered []nvme.Record // the dead shards, unless forgotten is set
	forgotten  bool

	session     cfs.SessionID // of the last recent shard
	uncommitted int64         // bytes of that session's recent dead shards
	last        cfs.StripeID  // the last stripe in excessStripes
}

// addDead accounts for a shard of a dead stripe, which stands for weight shards.
func (a *audit) addDead(rec *nvme.Record, recent bool, weight int64) {
	if a.dead += weight; !a.forgotten {
		a.remembered = append(a.remembered, *rec)
	}
	bytes := int64(rec.Len) * weight
	if recent {
		if a.session != rec.Key.Stripe.Session {
			a.session, a.uncommitted = rec.Key.Stripe.Session, 0
		}
		if a.uncommitted += bytes; a.uncommitted <= maxUncommittedBytes {
			return
		}
	}
	if a.excessBytes += bytes; rec.Key.Stripe != a.last {
		a.last, a.excessStripes = rec.Key.Stripe, a.excessStripes+weight
	}
}

// unexplained returns the bytes without an explanation, if the device has missed that many entries
// of the feed. Those may be the ones that the audit has found missing too.
func (a *audit) unexplained(missed uint64) int64 {
	missed = max(missed, a.missed)
	if missed >= uint64(a.excessStripes) {
		return a.pending
	}
	return a.pending + a.excessBytes - a.excessBytes/a.excessStripes*int64(missed)
}

// account adds a shard that is dead or pending to an audit. An old pending shard is unexplained:
// with an outdated table, such shards become dead a few at a time as session IDs are reused.
func (g *reclaimGuard) account(a *audit, rec *nvme.Record, fate cfs.Fate, weight int64) {
	switch recent := g.isRecent(rec.Key.Stripe); {
	case fate == cfs.FateDead:
		a.addDead(rec, recent, weight)
	case !recent && !g.ignorePending.Load():
		a.pending += int64(rec.Len) * weight
	}
}

// checkExplained returns an error that wraps errReclaimStopped, and raises the alarm, if too much
// of the device is unexplained. a is an audit that did not consult the delete feed. The result is
// the audit that has decided.
func (p *reclaimPass) checkExplained(ctx context.Context, a *audit) (_ *audit, err error) {
	g := p.d.guard
	limit := g.limit(p.d.log.Stats())
	unexplained := func() int64 { return a.unexplained(p.d.scans.get().Missed) }
	if (a.dead > 0 || a.sampled) && unexplained() > limit {
		if a, err = p.audit(ctx, nvme.Key{}, true); err != nil {
			return nil, err
		}
	}
	bytes := unexplained()
	if bytes <= limit {
		return a, nil
	}
	if g.stoppedBytes.Swap(uint64(bytes)) == 0 {
		p.s.cfg.Logger.Error("reclaim stopped: "+errReclaimStopped.Error()+". Check that the servers have the right data directories; "+
			"to delete the shards, run \"cfs admin device reclaim "+p.d.id.String()+" --yes\"",
			"device", p.d.id.String(), "unexplained_bytes", bytes, "limit_bytes", limit)
	}
	return nil, cfs.E("reclaim on device "+p.d.id.String(), cfs.Conflict, errReclaimStopped)
}

// applyFeed deletes the stripes that the delete feed lists after p.feedPos, and advances p.feedPos.
// It adds to the audit how many entries the feed has dropped that the device never saw.
func (p *reclaimPass) applyFeed(ctx context.Context, a *audit) error {
	for more := true; more; {
		p.feedPos = max(p.feedPos, p.d.log.FeedPosition())
		ans, err := p.s.query(ctx, &cfs.Query{Kind: cfs.QueryFeed, Off: p.feedPos, Limit: cfs.MaxFates})
		if err != nil || len(ans.Freed) == 0 {
			return err
		}
		if _, err := p.s.reclaimMap(ctx, p.d); err != nil {
			return err
		}
		if seen := max(p.feedPos, p.d.log.FeedPosition()); ans.Freed[0].Pos > seen+1 {
			a.missed += ans.Freed[0].Pos - seen - 1
		}
		stripes := make([]cfs.StripeID, len(ans.Freed))
		for i, f := range ans.Freed {
			stripes[i], p.feedPos = f.Stripe, f.Pos
		}
		// The stored position is left to the feed's follower.
		if _, err := p.s.DeleteFreed(p.d.id, stripes, 0); err != nil {
			return err
		}
		more = ans.More
	}
	return nil
}

// ApproveReclaim lets the stopped reclaim of a device delete its dead shards, and waits for that.
// The approval lasts until one pass completes. It returns Invalid if reclaim has not stopped.
func (s *Store) ApproveReclaim(ctx context.Context, id cfs.DeviceID) error {
	d := s.find(id)
	if d == nil {
		return s.noDevice("approve reclaim on "+id.String(), id)
	}
	if d.guard.stoppedBytes.Load() == 0 {
		return cfs.Errorf("approve reclaim", cfs.Invalid, "reclaim has not stopped on device %s", id)
	}
	if _, err := s.reclaimMap(ctx, d); err != nil {
		return err
	}
	s.cfg.Logger.Warn("an administrator approved reclaim", "device", id.String(), "unexplained_bytes", d.guard.stoppedBytes.Load())
	d.guard.ignorePending.Store(true)
	d.guard.approved.Store(true)
	ask(d.reconcileNow) // in case ctx ends first
	return s.Reclaim(ctx, id)
}
