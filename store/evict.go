package store

import (
	"context"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/ctxtime"
	"github.com/claudefs/claudefs/nvme"
)

// Each eviction reads the device's whole index, so the next one waits evictRest times as long as it
// took, up to maxEvictRest.
const (
	evictRest    = 10
	maxEvictRest = time.Minute
)

// evictDevice deletes a device's shards of the slots that move away, until ctx ends. It does not
// wait for reclaim, whose pass can take days.
func (s *Store) evictDevice(ctx context.Context, d *device) {
	var checked *layout
	for rest := reconcilePoll; ctxtime.Sleep(ctx, rest) == nil; {
		lay := s.layout()
		if rest = reconcilePoll; lay == checked {
			continue
		}
		began, moved := time.Now(), d.held.takeMoved(lay, d.id)
		if checked = lay; len(moved) == 0 {
			continue
		}
		err := s.evict(ctx, d, moved)
		if rest = max(rest, min(evictRest*time.Since(began), maxEvictRest)); err != nil {
			checked, rest = nil, max(rest, reconcileSpacing)
			s.logReclaimFailure(ctx, d, err)
		}
		lay = s.layout()
		for ref := range moved {
			if err != nil || !lay.lost(ref, d.id) {
				d.held.add(ref)
			}
		}
	}
}

// evict deletes the live shards of some slots, if these still belong to another device. The stripe
// table is asked only about those shards.
func (s *Store) evict(ctx context.Context, d *device, slots map[slotRef]bool) error {
	p, err := s.beginPass(ctx, d, always)
	if err != nil {
		return err
	}
	defer p.end()
	if err := s.reaches(ctx, p.version); err != nil {
		return err
	}
	moved := func(rec nvme.Record) bool {
		if slots[slotOf(&rec)] {
			return true
		}
		p.done++
		return false
	}
	for recs := range p.s.scans.chapters(records(d.log, nil), moved) {
		fates, err := p.fates(ctx, recs)
		if err == nil {
			err = p.discardForeign(ctx, recs, fates)
		}
		if err != nil {
			return err
		}
	}
	// Writers abandon stripes when a group changes. Only the guard may delete those.
	ask(d.reconcileNow)
	return nil
}

// discardForeign deletes the live shards whose slot has moved. This node's map may be older than
// one that it used before a restart, so it counts only if it has caught up.
func (p *reclaimPass) discardForeign(ctx context.Context, recs []nvme.Record, fates []cfs.Fate) error {
	return p.discard(ctx, recs, func(i int, lay *layout) bool {
		return fates[i] == cfs.FateLive && lay.m.Version >= p.version && lay.foreign(&recs[i], p.d.id)
	})
}

// foreign reports whether the record belongs on another device, by a map that has its group at the
// record's epoch or later.
func (l *layout) foreign(rec *nvme.Record, id cfs.DeviceID) bool {
	pg := l.groups[rec.PG]
	return pg != nil && pg.Epoch >= rec.Epoch && belongsElsewhere(pg, int(rec.Key.Shard), id)
}

// lost reports whether a slot belongs to another device, or its group has been dropped. Group IDs
// only rise.
func (l *layout) lost(ref slotRef, id cfs.DeviceID) bool {
	if pg := l.groups[ref.pg]; pg != nil {
		return belongsElsewhere(pg, ref.slot, id)
	}
	return len(l.m.Groups) > 0 && ref.pg < l.m.Groups[len(l.m.Groups)-1].ID
}

// belongsElsewhere reports whether another device holds a slot completely. A slot that is still
// being filled may need the shards of its earlier devices.
func belongsElsewhere(pg *cfs.PG, slot int, id cfs.DeviceID) bool {
	return slot >= len(pg.Slots) || pg.Slots[slot].Device != id && !pg.Slots[slot].Filling
}
