package stripeio

import (
	"context"
	"sync"
	"testing"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/ec"
	"github.com/claudefs/claudefs/internal/invariants"
	"github.com/claudefs/claudefs/internal/testkit"
)

func TestFetchWinsAgainstItsHedge(t *testing.T) {
	f := newFixture(t, Config{})
	f.SetHedgeDelay(MinHedgeDelay)
	f.block(t, 1, 2, 3, 4, 5)
	unblock := f.block(t, 0)
	var wg sync.WaitGroup
	wg.Go(func() { f.verify(t, cfs.BlockSize) })
	testkit.Eventually(t, "the hedge starts", func() bool { return f.stats.Hedges.Load() == 1 })
	unblock()
	wg.Wait()
	if wins, samples := f.stats.HedgeWins.Load(), f.hedging.small.n; wins != 0 || samples != 1 {
		t.Errorf("%d hedge wins and %d latency samples, want 0 and 1", wins, samples)
	}
}

func TestHedgesAreBounded(t *testing.T) {
	f := newFixture(t, Config{})
	for range maxHedges {
		f.hedging.slots <- struct{}{}
	}
	rd := f.blockRead(0)
	h := f.armHedge(t.Context(), t.Context(), &rd, func() { t.Error("the hedge won") }, 0)
	if err := h.finish(cfs.Timeout, false); err != cfs.Timeout || f.stats.Hedges.Load() != 0 {
		t.Errorf("finish = %v after %d hedges, want the fetch's error and none", err, f.stats.Hedges.Load())
	}
}

func TestSlowDeviceIsHedgedImmediately(t *testing.T) {
	f := newFixture(t, Config{})
	setStreak := func() {
		f.slow.streaks = map[cfs.DeviceID]streak{device(0): {immediateHedgeLosses, time.Now().Add(time.Hour)}}
		f.slow.n.Store(1)
	}
	setStreak()
	unblock := f.block(t, 0)
	f.verify(t, cfs.BlockSize)
	if wins := f.stats.HedgeWins.Load(); wins != 1 {
		t.Errorf("%d hedge wins, want 1", wins)
	}
	// The device is still used, and one win ends its streak.
	setStreak()
	unblock()
	f.block(t, 1, 2, 3, 4, 5)
	f.verify(t, cfs.BlockSize)
	hedges := f.stats.Hedges.Load()
	f.verify(t, cfs.BlockSize)
	if f.fetchesOf(0) < 2 || f.slow.losses(device(0)) != 0 || f.stats.Hedges.Load() != hedges {
		t.Error("the device still counts as slow after a win")
	}
}

func TestSlowDevices(t *testing.T) {
	var s slowDevices
	s.lost(1)
	s.lost(1)
	s.lost(2)
	if s.streaks[1].losses != 2 || s.streaks[2].losses != 1 || s.losses(3) != 0 {
		t.Errorf("streaks = %+v", s.streaks)
	}
	s.won(2)
	s.streaks[1] = streak{2, time.Now().Add(-1)}
	if s.losses(1) != 0 || s.losses(2) != 0 || s.n.Load() != 0 {
		t.Errorf("streaks = %+v after a win and an expiry, want none", s.streaks)
	}
}

func fetchOf(n uint32) *shardRead { return &shardRead{r: ec.ShardRange{Len: n}} }

func TestReadAheadHasItsOwnLatencies(t *testing.T) {
	h, direct, ahead := newHedging(), fetchOf(1<<20), fetchOf(1<<20)
	ahead.readAhead = true
	for _, step := range []struct {
		name                  string
		sampled               *shardRead
		latency               time.Duration
		wantDirect, wantAhead time.Duration
	}{
		{"a slow link", direct, 90 * time.Millisecond, 90 * time.Millisecond, 90 * time.Millisecond},
		{"small files", direct, time.Millisecond, time.Millisecond, minReadAheadDelay},
		{"a long queue", ahead, 30 * time.Millisecond, time.Millisecond, 60 * time.Millisecond},
		{"a short queue", ahead, 2 * time.Millisecond, time.Millisecond, minReadAheadDelay},
	} {
		for range latencySamples {
			h.class(step.sampled).add(step.latency)
		}
		if d, a := h.delay(direct), h.delay(ahead); d != step.wantDirect || a != step.wantAhead {
			t.Errorf("after %s the delays are %v and %v, want %v and %v", step.name, d, a, step.wantDirect, step.wantAhead)
		}
	}
}

func TestReadAheadIsHedgedAroundASlowDevice(t *testing.T) {
	f := newFixture(t, Config{})
	f.SetHedgeDelay(MinHedgeDelay)
	f.block(t, 0)
	e := f.cache.addStreamed(wholeStripe(&f.extent), stripeSize)
	f.startLoad(f.extent, f.maps.Current().Group(1), e)
	f.verify(t, stripeSize)
	if wins, others := f.stats.HedgeWins.Load(), f.hedging.large.n; wins == 0 || others > 0 {
		t.Errorf("%d hedge wins, and %d samples outside the class of read-ahead", wins, others)
	}
}

func TestHedgeDelayFollowsLatency(t *testing.T) {
	h := newHedging()
	if h.class(fetchOf(maxSmallFetch)) != &h.small || h.class(fetchOf(maxSmallFetch+1)) != &h.large {
		t.Error("wrong size classes")
	}
	l := &h.small
	want := func(d time.Duration) {
		t.Helper()
		if got := time.Duration(l.delayNS.Load()); got != d {
			t.Fatalf("delay = %v after %d samples, want %v", got, l.n, d)
		}
	}
	for i := range latencyInterval {
		want(initialHedgeDelay)
		l.add(time.Duration(i) * time.Millisecond)
	}
	want((latencyInterval - 1) * time.Millisecond)
	for i := range latencySamples { // 1 ms to 512 ms, shuffled
		l.add(time.Duration((i*7)%latencySamples+1) * time.Millisecond)
	}
	want(507 * time.Millisecond)
	for range latencySamples {
		l.add(time.Microsecond)
	}
	want(MinHedgeDelay)
}

func TestAllocHedge(t *testing.T) {
	if invariants.Race {
		t.Skip("the race detector allocates")
	}
	c := &Client{hedging: newHedging()}
	rd, cancel := &shardRead{}, func() {}
	if n := testing.AllocsPerRun(1000, func() {
		must(t, c.armHedge(context.Background(), context.Background(), rd, cancel, time.Hour).finish(nil, false))
		c.hedging.small.add(time.Millisecond)
		c.slow.won(1)
	}); n != 0 {
		t.Errorf("an unused hedge allocates %v times", n)
	}
}
