package store

import (
	"maps"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/nvme"
)

// heldSlots is the set of slots of which a device has had shards since it was opened. Unlike the
// map, it includes slots that have moved away. It is safe for concurrent use.
type heldSlots struct {
	generation *atomic.Uint64 // rises when any device of the store gets a new group

	mu     sync.RWMutex
	groups map[cfs.PGID]struct{}
	// stored are the slots that have not been evicted since their last put.
	stored map[slotRef]struct{}
}

func slotOf(rec *nvme.Record) slotRef { return slotRef{rec.PG, int(rec.Key.Shard)} }

// add records a slot. It must precede the put, or the delete feed could pass the shard.
func (h *heldSlots) add(ref slotRef) {
	h.mu.RLock()
	_, known := h.stored[ref]
	h.mu.RUnlock()
	if known {
		return
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.groups == nil {
		h.groups, h.stored = map[cfs.PGID]struct{}{}, map[slotRef]struct{}{}
	}
	h.stored[ref] = struct{}{}
	if _, known := h.groups[ref.pg]; !known {
		h.groups[ref.pg] = struct{}{}
		h.generation.Add(1)
	}
}

// takeMoved removes and returns the stored slots that the device has lost.
func (h *heldSlots) takeMoved(lay *layout, id cfs.DeviceID) map[slotRef]bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	moved := map[slotRef]bool{}
	for ref := range h.stored {
		if lay.lost(ref, id) {
			moved[ref] = true
			delete(h.stored, ref)
		}
	}
	return moved
}

// GroupsGeneration returns a number above 0 that changes whenever the result of Groups grows.
func (s *Store) GroupsGeneration() uint64 { return s.generation.Load() + 1 }

// Groups returns the groups of which the devices may have shards, in order.
func (s *Store) Groups() []cfs.PGID {
	var all []cfs.PGID
	for _, d := range s.all() {
		d.held.mu.RLock()
		all = slices.AppendSeq(all, maps.Keys(d.held.groups))
		d.held.mu.RUnlock()
	}
	slices.Sort(all)
	return slices.Compact(all)
}

// ApplyFeed deletes a device's shards of the freed stripes after a position, and then sets its
// position in the delete feed to end. The list must be complete from position first to end. If that
// leaves a gap, reclaim looks for the other freed stripes in the background.
func (s *Store) ApplyFeed(id cfs.DeviceID, after uint64, freed []cfs.Freed, first, end uint64) error {
	d := s.find(id)
	if d == nil {
		return s.noDevice("delete on "+id.String(), id)
	}
	if first > after+1 {
		s.cfg.Logger.Warn("a device missed part of the delete feed; reconciling its shards with the stripe table",
			"device", id.String(), "from", after+1, "to", first-1)
		d.scans.advance(func(p *scanPositions) {
			if from := max(after, p.MissedTo); from < first-1 {
				p.Missed, p.MissedTo = p.Missed+first-1-from, first-1
				p.Audited, p.Deleted = nvme.Key{}, nvme.Key{}
			}
		})
		d.scans.save() // before the position, which hides the gap
		ask(d.reconcileNow)
	}
	var stripes []cfs.StripeID
	d.held.mu.RLock()
	for _, f := range freed {
		if _, held := d.held.groups[f.PG]; held && f.Pos > after {
			stripes = append(stripes, f.Stripe)
		}
	}
	d.held.mu.RUnlock()
	_, err := s.DeleteFreed(id, stripes, end)
	return err
}
