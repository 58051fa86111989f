package raftmeta

import (
	"time"

	"github.com/claudefs/claudefs/internal/layout"
	"github.com/claudefs/claudefs/raftmeta/fsm"
	"github.com/claudefs/claudefs/wire/wirepb"
)

// refusalCounts is how long a refusal makes the cluster count as full, unless its need fits
// earlier. Smaller writes may still succeed, so it must not count forever.
const refusalCounts = 30 * time.Second

// refusal is the last time that the leader made a writer fail with ENOSPC.
type refusal struct {
	at       time.Time
	metadata bool // the metadata disks were full
	// unmet is the need, in bytes of shards. It is zero once the devices have had room for it.
	unmet uint64
}

// refuse records that a need has been refused for good. The caller holds l.mu.
func (l *ledger) refuse(need uint64, now time.Time) {
	l.refused = refusal{at: now, unmet: need}
	if need <= l.space.deviceFree() {
		l.refused = refusal{at: now, metadata: true}
	}
}

// refuseCommand records that a command has been refused because the metadata disks are full.
func (l *ledger) refuseCommand(now time.Time) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.refused = refusal{at: now, metadata: true}
}

// writeSpace returns the verdict that status and statfs share with the writers. It is nil before
// the first measurement.
func (l *ledger) writeSpace(now time.Time) *wirepb.WriteSpace {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.measured.IsZero() {
		return nil
	}
	s, free := &l.space, l.space.deviceFree()
	w := &wirepb.WriteSpace{FreeBytes: s.layout.DataBytes(free)}
	if r := l.refused; !r.at.IsZero() {
		w.Refusal = &wirepb.SpaceRefusal{AgeMs: uint64(now.Sub(r.at).Milliseconds()), Metadata: r.metadata}
	}
	switch {
	// A need that exceeds a large part of the cluster says nothing about other writers.
	case l.refused.unmet > 0 && now.Sub(l.refused.at) < refusalCounts && free < s.capacity/lowParts:
		w.Full, w.FreeBytes = true, 0
	// If statfs has much more, only the smallest devices are full, and a new layout will omit them.
	case layout.Exhausted(free, s.capacity) && !layout.WorthNarrowing(s.statfs.FreeBytes, s.statfs.TotalBytes):
		w.Full = true
	}
	return w
}

// limitFree returns a measurement whose statfs shows no space that writers cannot get.
func limitFree(s *fsm.Space, w *wirepb.WriteSpace) *fsm.Space {
	if w.GetFull() {
		return s.WithFreeLimit(w.FreeBytes)
	}
	return s
}
