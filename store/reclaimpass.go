package store

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/nvme"
)

const (
	// The sample for the part of a device that an earlier pass has audited is at most
	// 1/sampleParts of a chapter.
	sampleParts = 4
	// rememberedChapters bounds the dead shards that an audit remembers. With more, deleting them
	// takes a second scan.
	rememberedChapters = 2
)

var (
	// errOvertaken ends a background pass that must give way to a new one.
	errOvertaken = errors.New("another pass was requested")
	// errTableChanged is the cause of the error from a pass that finds more to delete than it audited.
	errTableChanged = errors.New("the stripe table has changed since the audit")
)

// reclaimPass is one comparison of a device's shards with the stripe table.
type reclaimPass struct {
	*scan
	d          *device
	background bool   // the pass resumes the last one, and gives way to a requested one
	version    uint64 // of the cluster's map before the first shard was listed
	feedPos    uint64 // the device has applied the delete feed up to here
	missed     uint64 // scanPositions.Missed at the start
	began      time.Time
	deleted    int // shards
}

// beginPass starts a pass, if the cluster allows reclaim on the device. The caller must end it.
func (s *Store) beginPass(ctx context.Context, d *device, urgent func() bool) (*reclaimPass, error) {
	m, err := s.reclaimMap(ctx, d)
	if err != nil {
		return nil, err
	}
	p := &reclaimPass{d: d, version: m.Version, feedPos: d.log.FeedPosition(), began: time.Now()}
	p.scan = &scan{s: s, kind: cfs.ScanReclaim, urgent: urgent, total: uint64(d.log.Stats().Records)}
	if i := slices.IndexFunc(m.Devices, func(v cfs.Device) bool { return v.ID == d.id }); i >= 0 {
		p.feedPos = max(p.feedPos, m.Devices[i].FeedPos)
	}
	return p, nil
}

func (p *reclaimPass) end() {
	if p.scan.end(); p.deleted > 0 {
		p.s.cfg.Logger.Info("reclaimed", "device", p.d.id.String(), "shards", p.deleted, "of", p.total, "took", time.Since(p.began))
	}
}

// run audits the device, then deletes its dead shards if the guard allows that.
func (p *reclaimPass) run(ctx context.Context) error {
	g, at := p.d.guard, p.d.scans.get()
	approved := g.approved.Load()
	// A sample cannot clear an alarm.
	if p.missed = at.Missed; !p.background || !approved && g.stoppedBytes.Load() > 0 {
		at.Audited, at.Deleted = nvme.Key{}, nvme.Key{}
	}
	if at.Deleted != (nvme.Key{}) {
		at.Audited = nvme.Key{Stripe: cfs.StripeID{Session: ^cfs.SessionID(0), Counter: ^uint64(0)}}
	}
	p.d.scans.restartTimer()
	a, err := p.audit(ctx, at.Audited, false)
	if err == nil && !approved {
		a, err = p.checkExplained(ctx, a)
	}
	if err == nil && a.dead > 0 {
		if !a.sampled {
			at.Deleted = nvme.Key{}
		}
		err = p.deleteDead(ctx, a, at.Deleted)
	}
	if err != nil && !errors.Is(err, errReclaimStopped) {
		p.d.scans.save()
		return err
	}
	p.d.scans.advance(func(now *scanPositions) {
		if now.Audited, now.Deleted = (nvme.Key{}), (nvme.Key{}); err == nil && now.Missed == p.missed {
			now.Missed, now.MissedTo = 0, 0
		}
	})
	if p.d.scans.save(); err != nil {
		return err
	}
	g.stoppedBytes.Store(0)
	if approved {
		g.approved.Store(false)
	}
	return nil
}

// after returns the argument of records for a stored position.
func after(k nvme.Key) *nvme.Key {
	if k == (nvme.Key{}) {
		return nil
	}
	return &k
}

// audit deletes the live shards whose slot has moved, and sums up the shards that the stripe table
// lacks. With useFeed it first applies the delete feed, so that deleted stripes do not count.
//
// The shards up to audited are only sampled. No sum of an earlier pass is used, because the table
// may have been replaced since.
func (p *reclaimPass) audit(ctx context.Context, audited nvme.Key, useFeed bool) (*audit, error) {
	a := &audit{sampled: after(audited) != nil}
	if p.done = 0; a.sampled {
		if err := p.sample(ctx, a, audited); err != nil {
			return nil, err
		}
	}
	for recs := range p.s.scans.chapters(records(p.d.log, after(audited)), nil) {
		fates, err := p.fates(ctx, recs)
		// The feed is read after the fates, so it has every delete that they reflect.
		if err == nil && useFeed && slices.Contains(fates, cfs.FateDead) {
			err = p.applyFeed(ctx, a)
		}
		if err == nil {
			err = p.discardForeign(ctx, recs, fates)
		}
		if err != nil {
			return nil, err
		}
		p.account(a, recs, fates, 1)
		// The feed has deleted most of them by now.
		if most := rememberedChapters * p.s.scans.chapterSize(); len(a.remembered) > most {
			a.remembered = slices.DeleteFunc(a.remembered, func(rec nvme.Record) bool { return !p.d.has(rec.Key) })
			if len(a.remembered) > most/2 {
				a.remembered, a.forgotten = nil, true
			}
		}
		if err := p.reached(scanPositions{Audited: recs[len(recs)-1].Key}); err != nil {
			return nil, err
		}
	}
	return a, nil
}

// sample adds an estimate for the shards up to a key.
func (p *reclaimPass) sample(ctx context.Context, a *audit, upTo nvme.Key) error {
	stride, seen := p.total/uint64(p.s.scans.chapterSize()/sampleParts)+1, uint64(0)
	var recs []nvme.Record
	for rec := range records(p.d.log, nil) {
		if upTo.Less(rec.Key) {
			break
		}
		if seen++; seen%stride == 0 {
			recs = append(recs, rec)
		}
	}
	p.done = seen - uint64(len(recs))
	fates, err := p.fates(ctx, recs)
	if err == nil {
		p.account(a, recs, fates, int64(stride))
		a.forgotten = a.dead > 0
	}
	return err
}

// account adds the shards that are not live to an audit. Each stands for weight shards.
func (p *reclaimPass) account(a *audit, recs []nvme.Record, fates []cfs.Fate, weight int64) {
	for i := range recs {
		if fates[i] != cfs.FateLive && p.d.has(recs[i].Key) {
			p.d.guard.account(a, &recs[i], fates[i], weight)
		}
	}
}

// reached records the position of the pass. It returns errOvertaken if the pass must give way, or
// start over after a gap in the feed.
func (p *reclaimPass) reached(at scanPositions) error {
	gap := false
	p.d.scans.advance(func(now *scanPositions) {
		if gap = now.Missed != p.missed; !gap {
			now.Audited, now.Deleted = at.Audited, at.Deleted
		}
	})
	if p.background && (gap || p.d.requested.Load() > 0) {
		return errOvertaken
	}
	return nil
}

// deleteDead deletes the shards of dead stripes: those that the audit remembers, or else all after
// a key. It asks for their fates again, and fails if far more are dead than the audit has allowed.
func (p *reclaimPass) deleteDead(ctx context.Context, a *audit, from nvme.Key) error {
	candidates := slices.Values(a.remembered)
	if p.done = p.total - min(p.total, uint64(len(a.remembered))); a.forgotten {
		candidates, p.done = records(p.d.log, after(from)), 0
	}
	allowed := a.dead + a.dead/4 // An estimate may be low.
	for recs := range p.s.scans.chapters(candidates, nil) {
		fates, err := p.fates(ctx, recs)
		dead := func(i int, _ *layout) bool { return fates[i] == cfs.FateDead }
		for i := range fates {
			if dead(i, nil) && p.d.has(recs[i].Key) {
				allowed--
			}
		}
		if allowed < 0 && !p.d.guard.approved.Load() {
			err = cfs.E("reclaim on device "+p.d.id.String(), cfs.Conflict, errTableChanged)
		}
		if err == nil {
			err = p.discard(ctx, recs, dead)
		}
		if err == nil {
			err = p.reached(scanPositions{Deleted: recs[len(recs)-1].Key})
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// discard deletes each recs[i] for which garbage returns true.
func (p *reclaimPass) discard(ctx context.Context, recs []nvme.Record, garbage func(i int, lay *layout) bool) error {
	selectKeys := func() (keys []nvme.Key) {
		lay := p.s.layout()
		for i := range recs {
			if garbage(i, lay) {
				keys = append(keys, recs[i].Key)
			}
		}
		return keys
	}
	if len(selectKeys()) == 0 {
		return nil
	}
	if _, err := p.s.reclaimMap(ctx, p.d); err != nil {
		return err
	}
	p.d.deleting.Lock()
	defer p.d.deleting.Unlock()
	n := p.d.log.Delete(selectKeys()) // again, with the layout that is current under the lock
	p.deleted += n
	p.d.reclaimed.Add(uint64(n))
	p.s.cfg.Metrics.mended.reclaimed.Add(float64(n))
	return nil
}
