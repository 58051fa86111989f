package stripeio

import (
	"bytes"
	"context"
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/testkit"
)

func TestReadAssemblesExtents(t *testing.T) {
	f := newFixture(t, Config{})
	striped := f.extent.Slice(1<<20-5, 1<<20+5) // crosses a shard boundary
	striped.Off = 10
	extents := []cfs.Extent{
		{Off: 2, Len: 3, Kind: cfs.ExtentInline, Inline: []byte("abc")},
		striped,
		{Off: 20, Len: 4, Kind: cfs.ExtentUnwritten},
	}
	want := slices.Concat([]byte("\x00\x00abc"), make([]byte, 5), f.data[1<<20-5:1<<20+5], make([]byte, 8))
	for off := range want {
		for end := off; end <= len(want); end += 3 {
			p := bytes.Repeat([]byte{0xff}, end-off)
			if must(t, f.Read(t.Context(), extents, uint64(off), p, false)); !bytes.Equal(p, want[off:end]) {
				t.Fatalf("Read of [%d, %d) = %x, want %x", off, end, p, want[off:end])
			}
		}
	}
}

func TestMissingShardIsReconstructedOnlyIfConfirmed(t *testing.T) {
	f := newFixture(t, Config{})
	f.remove(0)
	p, extents := make([]byte, 100), []cfs.Extent{f.extent}
	if err := f.Read(t.Context(), extents, 0, p, false); !errors.Is(err, ErrShardMissing) {
		t.Errorf("Read = %v, want ErrShardMissing", err)
	}
	if must(t, f.Read(t.Context(), extents, 0, p, true)); !bytes.Equal(p, f.data[:len(p)]) {
		t.Error("the reconstructed data is wrong")
	}
	testkit.Eventually(t, "the shard is reported", func() bool { return f.stats.ShardsReported.Load() == 1 })
}

// The parts that gather waits for belong to other reads, which never finish here.
func TestGatherEndsWithItsContext(t *testing.T) {
	f := newFixture(t, Config{})
	ctx, cancel := context.WithCancel(t.Context())
	reads := make([]shardRead, 5)
	for i := range reads {
		reads[i] = f.blockRead(i)
	}
	s := newStripeRead(ctx, f.Client, reads)
	defer s.close()
	time.AfterFunc(10*time.Millisecond, cancel)
	if err := s.gather(&reads[0], make([][]byte, 6), gatherOptions{}); !errors.Is(err, context.Canceled) {
		t.Errorf("gather = %v, want context.Canceled", err)
	}
}

func TestRetriesReuseFailedParts(t *testing.T) {
	f := newFixture(t, Config{})
	f.remove(0, 1, 2)
	rd := f.blockRead(0)
	newStripeRead(t.Context(), f.Client, nil).add(&rd)
	defer rd.stripe.close()
	var err error
	for range 20 {
		if err = f.tryReconstruct(&rd, rd.part.buf, gatherOptions{anyDevice: true}); cfs.KindOf(err) != cfs.Unavailable {
			t.Fatalf("tryReconstruct = %v, want Unavailable", err)
		}
	}
	if n := len(rd.stripe.parts); n > 6 {
		t.Errorf("%d parts for 6 shards", n)
	}
	if n := strings.Count(err.Error(), ErrShardMissing.Error()); n != 2 {
		t.Errorf("the error names %d missing shards, want 2: %v", n, err)
	}
}

// A read of an intact shard succeeds although its stripe cannot be loaded, and the failed load is
// not repeated.
func TestIntactShardOfUnreadableStripe(t *testing.T) {
	f := newFixture(t, Config{})
	f.ReadTimeout = time.Hour
	f.failed.until = map[cfs.DeviceID]time.Time{}
	for shard := 1; shard <= 3; shard++ {
		f.failed.until[device(shard)] = time.Now().Add(time.Hour)
	}
	f.failed.n.Store(3)
	for range 8 {
		f.verify(t, 1<<20)
	}
	f.cache.mu.Lock()
	defer f.cache.mu.Unlock()
	if e := f.cache.findLocked(rangeOf(&f.extent)); e == nil || e.err == nil {
		t.Error("the failed load is not cached")
	}
}

func TestReportsAreBounded(t *testing.T) {
	r := newReports()
	now := time.Now()
	shard := func(i int) badShard { return badShard{stripe: cfs.StripeID{Counter: uint64(i)}} }
	for i := range maxQueuedReports {
		if !r.add(shard(i), now) {
			t.Fatalf("report %d was rejected", i)
		}
	}
	if r.add(shard(maxQueuedReports), now) || len(r.recent) != maxQueuedReports {
		t.Error("a dropped report is remembered")
	}
	<-r.queue
	if r.add(shard(0), now.Add(reportInterval/2)) {
		t.Error("a duplicate was queued")
	}
	if !r.add(shard(0), now.Add(2*reportInterval)) {
		t.Error("a shard that is still bad is not reported again")
	}
	for i := 0; len(r.recent) < maxRecentReports; i++ {
		r.recent[shard(10_000+i)] = now
	}
	<-r.queue
	if r.add(shard(1_000_000), now) {
		t.Error("maxRecentReports was exceeded")
	}
	if !r.add(shard(1_000_000), now.Add(2*reportInterval)) || len(r.recent) > 2 {
		t.Errorf("%d expired reports are still remembered", len(r.recent))
	}
}

func TestOutOfSpace(t *testing.T) {
	layout := func(full ...int) *Layout {
		m := &cfs.Map{}
		for i := range 4 {
			m.Nodes = append(m.Nodes, cfs.Node{ID: device(i).Node(), State: cfs.StateUp})
			m.Devices = append(m.Devices, cfs.Device{ID: device(i), State: cfs.StateUp, Full: slices.Contains(full, i)})
		}
		for i := range 2 {
			slots := []cfs.Slot{{Device: device(i)}, {Device: device(i + 1)}, {Device: device(i + 2)}}
			m.Groups = append(m.Groups, cfs.PG{ID: cfs.PGID(i + 1), Geometry: cfs.Geo1p2, Writable: true, Slots: slots})
		}
		return newLayout(m)
	}
	c := &Client{}
	for _, test := range []struct {
		full []int
		want bool
	}{{nil, false}, {[]int{0}, false}, {[]int{1}, true}, {[]int{0, 3}, true}} {
		if got := c.outOfSpace(layout(test.full...)); got != test.want {
			t.Errorf("with devices %v full in the map: outOfSpace = %v", test.full, got)
		}
	}
	c.full.until = map[cfs.DeviceID]time.Time{}
	for i := range 4 {
		c.full.until[device(i)] = time.Now().Add(time.Hour)
		c.full.n.Add(1)
		if got := c.outOfSpace(layout()); got != (i == 3) {
			t.Errorf("after %d devices returned NoSpace: outOfSpace = %v", i+1, got)
		}
	}
	if c.outOfSpace(&Layout{}) {
		t.Error("a map without groups counts as full")
	}
}
