package fsck

import (
	"context"
	"slices"
	"testing"

	"github.com/claudefs/claudefs/cfs"
)

// changingSource describes one stripe in a cluster that changes with each read. Its functions
// receive the number of the read, from 1.
type changingSource struct {
	reads    int
	layoutAt func(n int) *layout
	hasRow   func(n int) bool
	hasShard func(n int, node cfs.NodeID) bool
}

func testRow() cfs.StripeInfo {
	return cfs.StripeInfo{StripeRef: cfs.StripeRef{PG: 2, Stripe: cfs.StripeID{Session: 4, Counter: 4}}, Len: 4096, Refs: 1, Live: 4096}
}

// testLayout returns a 1+2 group on three nodes, one of which may not respond.
func testLayout(epoch cfs.Epoch, unreachable cfs.NodeID) *layout {
	m := &cfs.Map{Groups: []cfs.PG{{ID: 2, Geometry: cfs.Geo1p2, Epoch: epoch}}}
	for node := range cfs.NodeID(3) {
		id := cfs.MakeDeviceID(node+1, 0)
		m.Devices = append(m.Devices, cfs.Device{ID: id, State: cfs.StateUp})
		m.Groups[0].Slots = append(m.Groups[0].Slots, cfs.Slot{Device: id})
	}
	return newLayout(m, func(d cfs.DeviceID) bool { return d.Node() != unreachable })
}

func (s *changingSource) layout(context.Context) (*layout, error) {
	s.reads++
	return s.layoutAt(s.reads), nil
}

func (s *changingSource) rows(context.Context, cfs.StripeID, []cfs.PGID) ([]cfs.StripeInfo, error) {
	if s.reads++; !s.hasRow(s.reads) {
		return nil, nil
	}
	return []cfs.StripeInfo{testRow()}, nil
}

func (s *changingSource) shards(_ context.Context, d cfs.DeviceID, _ cfs.StripeID) ([]shard, error) {
	if s.reads++; !s.hasShard(s.reads, d.Node()) {
		return nil, nil
	}
	return []shard{{device: d, index: uint8(d.Node() - 1), pg: 2, epoch: 5, len: 4096}}, nil
}

func (s *changingSource) liveness(_ context.Context, refs []cfs.StripeRef) ([]cfs.Fate, error) {
	return slices.Repeat([]cfs.Fate{cfs.FateDead}, len(refs)), nil
}

func TestRecheckIgnoresConcurrentChanges(t *testing.T) {
	always := func(int) bool { return true }
	steady := func(int) *layout { return testLayout(5, 0) }
	notOn3 := func(_ int, node cfs.NodeID) bool { return node != 3 }
	for _, c := range []struct {
		name    string
		source  changingSource
		want    []Kind
		reduced uint64
	}{
		{"the shard is always missing", changingSource{layoutAt: steady, hasRow: always, hasShard: notOn3}, []Kind{Missing}, 0},
		{"the shard appears", changingSource{layoutAt: steady, hasRow: always,
			hasShard: func(n int, node cfs.NodeID) bool { return n > 8 || node != 3 }}, nil, 0},
		{"the stripe is deleted", changingSource{layoutAt: steady,
			hasRow: func(n int) bool { return n < 4 }, hasShard: func(n int, _ cfs.NodeID) bool { return n < 4 }}, nil, 0},
		{"the map keeps changing", changingSource{hasRow: always, hasShard: notOn3,
			layoutAt: func(n int) *layout { return testLayout(cfs.Epoch(5+n), 0) }}, []Kind{NotChecked}, 0},
		{"a device returns during the recheck", changingSource{hasRow: always, hasShard: notOn3,
			layoutAt: func(n int) *layout { return testLayout(5, cfs.NodeID(n%2*3)) }}, nil, 1},
	} {
		k := &checker{layout: testLayout(5, 0), source: &c.source, report: Report{Complete: true}}
		if err := k.visit(t.Context(), &observation{stripe: testRow().Stripe, rows: []cfs.StripeInfo{testRow()}}); err != nil {
			t.Fatal(err)
		}
		if err := k.confirm(t.Context()); err != nil {
			t.Fatal(err)
		}
		r := k.finish()
		once := func(f Fault, kind Kind) bool { return f.Kind == kind && f.Count == 1 }
		if !slices.EqualFunc(r.Faults, c.want, once) || r.Reduced.Stripes != c.reduced {
			t.Errorf("%s: %+v, want faults %q and %d reduced stripes", c.name, r, c.want, c.reduced)
		}
	}
}

func TestSurplusDoesNotEndCheckWhileReclaimIsHeld(t *testing.T) {
	c := &checker{reclaimHeld: true}
	if c.add(Unreferenced, MaxFaults); c.full() {
		t.Error("unreferenced shards ended the check")
	}
	if c.add(Unreadable, MaxFaults); !c.full() {
		t.Error("unreadable stripes did not end the check")
	}
}
