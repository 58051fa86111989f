package client

import (
	"bytes"
	"context"
	"errors"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client/internal/session"
	"github.com/claudefs/claudefs/internal/testkit"
)

func TestSharedStripesHoldTheFloor(t *testing.T) {
	k := new(chunk)
	m := session.NewManager(nil, nil, session.Hooks{})
	s := m.Resume(session.Saved{NextSeq: 1, NextStripe: 1})
	floor := func() uint64 {
		var next session.Command
		must(t, m.Begin(t.Context(), &next, s, cfs.Cred{}, nil))
		return next.Floor
	}
	both := &shared{sess: s}
	for range 3 {
		both.stripes = append(both.stripes, cfs.Extent{Kind: cfs.ExtentStripe, Stripe: s.NextStripeID()})
	}
	both.chunks.Store(2)
	other := &chunk{shared: both}
	k.shared = both
	k.settle()
	k.settle()
	if floor() != 1 {
		t.Errorf("floor %d while a chunk has its bytes in the stripes", floor())
	}
	other.settle()
	if floor() != 4 {
		t.Errorf("floor %d after all is settled", floor())
	}
}

func TestMemoryWaits(t *testing.T) { testkit.Bubble(t, testMemoryWaits) }

func testMemoryWaits(t *testing.T) {
	m := newMemory(MinMemoryBytes)
	var all []slab
	for range 8 {
		s, err := m.get(t.Context(), 4<<20)
		must(t, err)
		all = append(all, s)
	}
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Millisecond)
	defer cancel()
	_, err := m.get(ctx, 1)
	wantKind(t, err, cfs.Timeout)
	select {
	case <-m.short:
	default:
		t.Error("no pressure was signalled")
	}
	go m.put(&all[0])
	s, err := m.get(t.Context(), 17<<10)
	must(t, err)
	if s.size() != 20<<10 || s.cost() != 128<<10 {
		t.Errorf("a slab has %d bytes, and costs %d", s.size(), s.cost())
	}
	m.put(&s)
	m.put(&s)
	for _, s := range all[1:] {
		m.put(&s)
	}
	if m.used != 0 {
		t.Errorf("%d in use", m.used)
	}
}

func TestStatsRegister(t *testing.T) {
	reg := prometheus.NewRegistry()
	var s Stats
	s.Register(reg)
	s.stripes.CRCFailures.Add(3)
	got, err := reg.Gather()
	must(t, err)
	for _, f := range got {
		if f.GetName() == "claudefs_client_crc_failures_total" && f.Metric[0].Counter.GetValue() == 3 {
			return
		}
	}
	t.Errorf("not among %d metrics", len(got))
}

func TestAllocationIsBounded(t *testing.T) {
	a := allocation{known: true}
	for i := range uint64(maxAllocatedRanges) {
		a.add(2*i, 2*i+1)
	}
	if !a.known || a.bytes != maxAllocatedRanges {
		t.Fatalf("at the limit: known %v, %d bytes", a.known, a.bytes)
	}
	if a.add(1<<20, 1<<21); a.known || a.ranges != nil {
		t.Errorf("above the limit: known %v, %d ranges", a.known, len(a.ranges))
	}
}

func TestExtentRunsAreBounded(t *testing.T) {
	var runs extentRuns
	n := new(inode)
	for i := range uint64(2 * maxRuns) {
		runs.add(n, extentCache{valid: true, leaseGen: 1, lo: i, hi: i + 1})
	}
	latest := extentCache{valid: true, leaseGen: 1}
	if _, ok := runs.find(n, &latest, maxRuns-1); ok {
		t.Error("an old run was not evicted")
	}
	if _, ok := runs.find(n, &latest, maxRuns); !ok {
		t.Error("a recent run was evicted")
	}
	for _, other := range []extentCache{{leaseGen: 1}, {valid: true, leaseGen: 2}, {valid: true, leaseGen: 1, version: 1}} {
		if _, ok := runs.find(n, &other, maxRuns); ok {
			t.Errorf("a run was used although the latest is %+v", other)
		}
	}
}

func FuzzSavedSession(f *testing.F) {
	f.Add([]byte(`{"Version":1,"Session":2,"NextSeq":3,"NextStripe":4,"Inos":[[5,6]],"Inodes":[{"Ino":7,"Open":true}],` +
		`"Locks":[{"Ino":7,"Ranges":[{"Start":1}]}],"LostNames":{"7":{"Kind":3,"Text":"lost"}}}`))
	f.Fuzz(func(t *testing.T, b []byte) {
		st, err := decodeSavedSession(b)
		if err != nil {
			return
		}
		encoded, err := st.encode()
		must(t, err)
		again, err := decodeSavedSession(encoded)
		must(t, err)
		if twice, _ := again.encode(); !bytes.Equal(twice, encoded) {
			t.Errorf("%s became %s", encoded, twice)
		}
	})
}

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func wantKind(t testing.TB, err error, k cfs.Kind) {
	t.Helper()
	if !errors.Is(err, k) {
		t.Fatalf("error %v, want %v", err, k)
	}
}
