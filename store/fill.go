package store

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/ctxtime"
	"github.com/claudefs/claudefs/nvme"
)

const (
	// mapPoll is how often the map is looked at for slots to fill, and by a fill for whether it may go on.
	mapPoll = 100 * time.Millisecond
	// ratePoll is how often a fill that its rate holds up looks whether it may go on.
	ratePoll = 10 * time.Millisecond
	// stripePage bounds the stripes of one answer of the namespace.
	stripePage = 1024
	// maxFillFailures is how many stripes of a fill may fail before it is put off. Stripes with
	// bad shards do not count.
	maxFillFailures = 64
	// fillRetry is how long a fill that failed is put off at first; it doubles up to maxFillRetry.
	fillRetry    = time.Second
	maxFillRetry = 30 * time.Second
)

// fillState is how far the filling of a slot is.
type fillState struct {
	epoch     cfs.Epoch // of the group
	doneBytes uint64    // of shards that are there: the most that any walk has found
	walkBytes uint64    // by the walk under way
	delay     time.Duration
	notBefore time.Time // failed: not again before
	done      bool      // the cluster has been told
}

// fillDevice fills the filling slots of a device until ctx ends, with one goroutine for each lane.
func (s *Store) fillDevice(ctx context.Context, d *device) {
	for s.catchUp(ctx) != nil { // what an old map wants filled may long be full
		if ctxtime.Sleep(ctx, fillRetry) != nil {
			return
		}
	}
	tick := time.NewTicker(mapPoll)
	defer tick.Stop()
	var group sync.WaitGroup
	defer group.Wait()
	var last *layout
	var walking sync.Map // of slotRef; a slot can change its lane while it is being filled
	busy := map[lane]bool{}
	ended := make(chan lane)
	for {
		lay := s.layout()
		if lay != last {
			d.keepFills(lay)
			if last != nil && lay.cameBack(last, d.id) {
				ask(d.walkNow)
			}
			last = lay
		}
		for in, refs := range lay.toFill(d.id) {
			if busy[in] {
				continue
			}
			busy[in] = true
			group.Go(func() {
				for _, ref := range refs {
					if _, taken := walking.LoadOrStore(ref, nil); !taken {
						s.fillSlot(ctx, d, ref, in)
						walking.Delete(ref)
					}
				}
				select {
				case ended <- in:
				case <-ctx.Done():
				}
			})
		}
		for waiting := true; waiting; {
			select {
			case in := <-ended:
				delete(busy, in)
			case <-tick.C:
				waiting = false
			case <-ctx.Done():
				return
			}
		}
	}
}

// cameBack reports that a device has a slot again that another was to fill in its stead.
func (l *layout) cameBack(before *layout, id cfs.DeviceID) bool {
	for _, ref := range l.owned[id] {
		if was := before.groups[ref.pg]; was != nil && !owns(was, ref.slot, id) && !l.groups[ref.pg].Slots[ref.slot].Filling {
			return true
		}
	}
	return false
}

// keepFills forgets how far slots are that are not to be filled any more.
func (d *device) keepFills(lay *layout) {
	d.mu.Lock()
	defer d.mu.Unlock()
	for ref := range d.fills {
		if pg := lay.groups[ref.pg]; pg == nil || !owns(pg, ref.slot, d.id) || !pg.Slots[ref.slot].Filling {
			delete(d.fills, ref)
		}
	}
}

// beginFill begins another walk; false when the fill is put off, or done already.
func (d *device) beginFill(ref slotRef, epoch cfs.Epoch) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	st := d.fills[ref]
	if st == nil {
		st = &fillState{}
		d.fills[ref] = st
	}
	if st.epoch != epoch {
		st.epoch, st.delay, st.notBefore, st.done = epoch, 0, time.Time{}, false
	}
	st.walkBytes = 0
	return !st.done && !time.Now().Before(st.notBefore)
}

// filled counts a shard that is there.
func (d *device) filled(ref slotRef, bytes uint32) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if st := d.fills[ref]; st != nil {
		st.walkBytes += uint64(bytes)
		st.doneBytes = max(st.doneBytes, st.walkBytes)
	}
}

// endFill puts a fill off that has failed, and one that is done for good.
func (d *device) endFill(ref slotRef, err error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	st := d.fills[ref]
	switch {
	case st == nil:
	case err == nil:
		st.done = true
	default:
		st.delay = min(max(2*st.delay, fillRetry), maxFillRetry)
		st.notBefore = time.Now().Add(st.delay)
	}
}

// fill is the filling of one slot, under one epoch of its group.
type fill struct {
	s   *Store
	d   *device
	ref slotRef
	lay *layout
	pg  *cfs.PG

	group sync.WaitGroup
	mu    sync.Mutex
	fails int
	// passed counts the stripes that could not be read because of a bad shard. They keep the slot
	// from completing, so its source's shards stay for the case that it returns.
	passed int
	last   error // of those that fails counts, or else of the passed ones
}

// fillSlot fills a slot if it is still in a lane. If the group changes meanwhile, the next round
// starts again, and skips the shards that are present.
func (s *Store) fillSlot(ctx context.Context, d *device, ref slotRef, in lane) {
	lay := s.layout()
	if now, ok := lay.laneOf(ref, d.id); !ok || now != in || ctx.Err() != nil {
		return
	}
	f := &fill{s: s, d: d, ref: ref, lay: lay, pg: lay.groups[ref.pg]}
	if !d.beginFill(ref, f.pg.Epoch) {
		return
	}
	d.barrier()
	began := time.Now()
	logger := s.cfg.Logger.With("device", d.id.String(), "group", uint32(ref.pg), "slot", ref.slot)
	whole, err := f.run(ctx)
	if err == nil && whole && f.passed > 0 {
		f.fillLaterSlots(ctx)
	}
	if err == nil && f.last != nil {
		err = cfs.E("fill", cfs.KindOf(f.last), f.last)
	}
	switch {
	case ctx.Err() != nil || err == nil && !whole:
		return
	case err == nil:
		err = s.cfg.FillDone(ctx, ref.pg, d.id, f.pg.Epoch)
	}
	if cfs.KindOf(err) == cfs.Conflict {
		return // the group has changed
	}
	d.endFill(ref, err)
	if err != nil {
		logger.Warn("backfill failed: will retry", "shards", f.fails+f.passed, "err", err)
		return
	}
	ask(d.reconcileNow)
	logger.Info("backfill complete", "took", time.Since(began))
}

// fillLaterSlots fills the device's other slots of the group, which would otherwise wait until this
// one is complete. Their own turn retries and reports what fails here.
func (f *fill) fillLaterSlots(ctx context.Context) {
	for slot := f.ref.slot + 1; slot < len(f.pg.Slots); slot++ {
		later := &fill{s: f.s, d: f.d, ref: slotRef{f.ref.pg, slot}, lay: f.lay, pg: f.pg}
		if _, _, ok := f.lay.filling(later.ref, f.d.id); !ok || !f.d.beginFill(later.ref, f.pg.Epoch) {
			continue
		}
		_, err := later.run(ctx)
		f.note(ctx, err)
	}
}

// run is walk, but it also waits for the shards that are still being made.
func (f *fill) run(ctx context.Context) (whole bool, err error) {
	whole, err = f.walk(ctx)
	f.group.Wait()
	f.d.backlogs.end(f)
	return whole, err
}

// walk goes through the group's stripes and has those made that are not there. whole is false when
// the fill shall not go on as it began.
func (f *fill) walk(ctx context.Context) (whole bool, err error) {
	var after cfs.StripeID
	for {
		ans, err := f.s.query(ctx, &cfs.Query{Kind: cfs.QueryStripes, PG: f.ref.pg, Stripe: after, Limit: stripePage})
		if err != nil {
			return false, err
		}
		f.d.backlogs.add(f, ans.Stripes)
		for i := range ans.Stripes {
			st := &ans.Stripes[i]
			after = st.Stripe
			w := &wanted{lay: f.lay, pg: f.pg, key: nvme.Key{Stripe: st.Stripe, Shard: uint8(f.ref.slot)}, size: f.pg.Geometry.ShardSize(st.Len)}
			if f.d.holds(w) {
				f.d.backlogs.take(f, st.Stripe)
				f.d.filled(f.ref, w.size)
				continue
			}
			if ok, err := f.next(ctx, w.size); !ok || err != nil {
				return false, err
			}
			f.group.Go(func() {
				defer f.s.release(f.d)
				f.note(ctx, f.shard(ctx, w))
			})
		}
		if !ans.More || len(ans.Stripes) == 0 {
			return true, nil
		}
	}
}

// holds reports that a device has the shard, as far as its index says.
func (d *device) holds(w *wanted) bool {
	rec, ok := d.log.Has(w.key)
	return ok && rec.PG == w.pg.ID && rec.Len == w.size
}

// next waits until another shard may be made, and has its turn then. It is false when the fill shall
// not go on: the group has changed, the job is paused, or too much has failed.
func (f *fill) next(ctx context.Context, size uint32) (bool, error) {
	for {
		lay := f.s.layout()
		rate, job, ok := lay.filling(f.ref, f.d.id)
		if !ok || lay.groups[f.ref.pg].Epoch != f.pg.Epoch {
			return false, nil
		}
		f.mu.Lock()
		fails, last := f.fails, f.last
		f.mu.Unlock()
		if k := cfs.KindOf(last); fails >= maxFillFailures || fails > 0 && (k == cfs.NoSpace || k == cfs.Closed) {
			return false, cfs.E("fill", k, last)
		}
		if u := lay.urgency(f.pg); f.s.rates.allow(job, u, time.Now(), uint64(size), rate) {
			return true, f.s.acquire(ctx, f.d, u)
		}
		if ctxtime.Sleep(ctx, ratePoll) != nil {
			return false, contextError("fill", ctx)
		}
	}
}

func (f *fill) note(ctx context.Context, err error) {
	if err == nil || ctx.Err() != nil {
		return
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	if !errors.Is(err, errBadShard) {
		f.fails++
		f.last = err
		return
	}
	f.passed++
	if f.fails == 0 {
		f.last = err
	}
}

// shard makes one shard and puts it.
func (f *fill) shard(ctx context.Context, w *wanted) error {
	buf, err := f.s.cfg.Arena.Get(ctx, int(w.size))
	if err != nil {
		return err
	}
	defer buf.Release()
	crcs, err := f.s.restore(ctx, w, buf)
	// This follows the read, which can take seconds. A freed stripe also explains its failure.
	if freed := f.d.backlogs.take(f, w.key.Stripe); freed {
		return nil
	}
	if err != nil {
		return err
	}
	rec := nvme.Record{Key: w.key, PG: w.pg.ID, Epoch: w.pg.Epoch, Len: w.size}
	f.d.held.add(slotOf(&rec))
	err = f.d.log.Put(ctx, rec, crcs, buf)
	if cfs.KindOf(err) == cfs.Exists && !f.d.holds(w) {
		// Something else is there under its key: of another group, or of another length.
		err = f.d.log.Replace(ctx, rec, crcs, buf)
	}
	switch cfs.KindOf(err) {
	case cfs.Exists: // it has come by another way, under another epoch
	case cfs.KindOK:
		f.s.cfg.Metrics.mended.filledBytes.Add(float64(w.size))
	case cfs.NoSpace:
		f.s.noteFull(f.d.id)
		return err
	default:
		return err
	}
	f.d.filled(f.ref, w.size)
	return nil
}
