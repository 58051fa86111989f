package store

import (
	"context"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/ctxtime"
	"github.com/claudefs/claudefs/nvme"
)

const (
	// walkPause is the least time between two pages of a walk that no caller waits for.
	walkPause = 100 * time.Millisecond
	// firstWalk is the delay of the walk after a start, when the leader is busy. A device that has
	// lost part of its log is walked at once.
	firstWalk = 10 * time.Second
	// walkSpacing is the least time between two walks that no scrub and no administrator began.
	walkSpacing = 10 * time.Minute
	// walkRetry is the delay after a failed walk.
	walkRetry = time.Minute
)

// walkOptions describe a walk, which is a scan for a device's missing shards.
type walkOptions struct {
	urgent bool // shards are likely to be missing, or a caller waits
	pause  time.Duration
	// resumes makes the walk continue at the device's stored position, and update it. Unless it is
	// urgent, it then ends with errOvertaken when an urgent one is requested.
	resumes bool
}

// walkDevice walks a device soon after the start, for each routine scrub, and whenever shards may
// be missing, until ctx ends.
func (s *Store) walkDevice(ctx context.Context, d *device) {
	wait, urgent := firstWalk, d.log.Stats().BadSegments > 0
	restart := func() {
		d.scans.advance(func(p *scanPositions) { p.WalkGroup, p.WalkStripe = 0, cfs.StripeID{} })
	}
	if urgent {
		wait = 0
		restart()
	} else if d.scans.get().WalkGroup != 0 {
		ask(d.walkSoon) // The earlier groups may have changed while the server was down.
	}
	var earliest time.Time // of the next urgent walk
	for ctxtime.Sleep(ctx, wait) == nil {
		d.repairs.again()
		err := s.walk(ctx, d, walkOptions{urgent: urgent, pause: walkPause, resumes: true})
		if wait = walkRetry; err != nil && err != errOvertaken {
			if ctx.Err() == nil {
				s.cfg.Logger.Warn("cannot scan for missing shards: will retry", "device", d.id.String(), "err", err)
			}
			continue
		}
		if err == nil {
			earliest = time.Now().Add(walkSpacing)
		}
		routine := d.walkSoon
		if len(d.walkNow) > 0 {
			routine = nil
		}
		select {
		case <-d.walkNow:
			wait, urgent = time.Until(earliest), true
			restart()
		case <-routine:
			wait, urgent = 0, false
		case <-ctx.Done():
		}
	}
}

// walk lists the stripes of a device's groups, and has the missing shards repaired. It leaves out
// slots that are being filled.
func (s *Store) walk(ctx context.Context, d *device, opt walkOptions) error {
	if err := s.catchUp(ctx); err != nil {
		return err
	}
	slots := s.layout().owned[d.id]
	sc := &scan{s: s, kind: cfs.ScanMissing, total: uint64(len(slots)), urgent: func() bool { return opt.urgent }}
	defer sc.end()
	var from scanPositions
	reached := func(cfs.PGID, cfs.StripeID) {}
	if opt.resumes {
		d.scans.restartTimer()
		defer d.scans.save()
		from, reached = d.scans.get(), func(pg cfs.PGID, stripe cfs.StripeID) {
			d.scans.advance(func(p *scanPositions) { p.WalkGroup, p.WalkStripe = pg, stripe })
		}
	}
	for len(slots) > 0 {
		pg, n := slots[0].pg, 1
		for n < len(slots) && slots[n].pg == pg {
			n++
		}
		var after cfs.StripeID
		if pg == from.WalkGroup {
			after = from.WalkStripe
		}
		for more := pg >= from.WalkGroup; more; {
			if reached(pg, after); opt.resumes && !opt.urgent && len(d.walkNow) > 0 {
				return errOvertaken
			}
			var err error
			if after, more, err = sc.walkPage(ctx, d, slots[:n], after); err != nil {
				return err
			}
			if ctxtime.Sleep(ctx, opt.pause) != nil {
				return contextError("scan for missing shards", ctx)
			}
		}
		sc.done, slots = sc.done+uint64(n), slots[n:]
	}
	reached(0, cfs.StripeID{})
	return nil
}

// walkPage checks the device's slots in one group for the next stripes. It returns the last of
// these.
func (sc *scan) walkPage(ctx context.Context, d *device, slots []slotRef, after cfs.StripeID) (last cfs.StripeID, more bool, _ error) {
	ans, err := sc.query(ctx, &cfs.Query{Kind: cfs.QueryStripes, PG: slots[0].pg, Stripe: after, Limit: stripePage})
	if err != nil {
		return after, false, err
	}
	pg := sc.s.layout().groups[slots[0].pg]
	for _, ref := range slots {
		if pg == nil || !owns(pg, ref.slot, d.id) || pg.Slots[ref.slot].Filling {
			continue
		}
		for i := range ans.Stripes {
			st := &ans.Stripes[i]
			last, more = st.Stripe, ans.More
			w := wanted{pg: pg, key: nvme.Key{Stripe: st.Stripe, Shard: uint8(ref.slot)}, size: pg.Geometry.ShardSize(st.Len)}
			if d.holds(&w) {
				continue
			}
			if err := d.repairs.wait(ctx, repair{key: w.key, pg: ref.pg}); err != nil {
				return after, false, err
			}
		}
	}
	return last, more, nil
}
