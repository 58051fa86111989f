package store_test

import (
	"context"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/nvme"
	"github.com/claudefs/claudefs/store"
)

// scanShards are on the device of a scanFixture, and a query has scanChapter of them.
const scanShards, scanChapter = 64, 16

// scanFixture is a guardFixture whose store works in the background and can restart. The leader
// makes each kind of scan pause for a minute after a page.
type scanFixture struct {
	*guardFixture
	dir  string
	stop func()

	mu    sync.Mutex
	pages []cfs.Query
}

func newScanFixture(t *testing.T) *scanFixture {
	f := &scanFixture{guardFixture: newGuardFixture(t, scanShards), dir: t.TempDir(), stop: func() {}}
	t.Cleanup(func() { f.stop() })
	return f
}

func (f *scanFixture) restart() {
	f.stop()
	f.pages = nil
	f.store = store.New(store.Config{
		Node: 1, Devices: f.members[1].logs, Arena: f.members[1].arena, Ask: f.askPaced, Map: f.takeMap,
		ScrubDir: f.dir, ReclaimInterval: 24 * time.Hour, ScrubBytesPerSecond: 1 << 30, ScrubPause: time.Minute,
	})
	f.store.SetChapterRecords(scanChapter)
	ctx, cancel := context.WithCancel(context.Background())
	var mending sync.WaitGroup
	mending.Go(func() { f.store.Mend(ctx) })
	f.stop = func() { cancel(); mending.Wait() }
}

func (f *scanFixture) askPaced(ctx context.Context, q *cfs.Query) (*cfs.Answer, error) {
	a, err := f.ask(ctx, q)
	if q.Scan.Kind != 0 {
		f.mu.Lock()
		defer f.mu.Unlock()
		a.PauseUS, f.pages = uint64(time.Minute.Microseconds()), append(f.pages, *q)
	}
	return a, err
}

// sent returns the pages of one kind of scan since the last restart.
func (f *scanFixture) sent(kind cfs.ScanKind) []cfs.Query {
	f.mu.Lock()
	defer f.mu.Unlock()
	return slices.DeleteFunc(slices.Clone(f.pages), func(q cfs.Query) bool { return q.Scan.Kind != kind })
}

// interrupt stops a routine pass of reclaim after three of its four pages.
func (f *scanFixture) interrupt() {
	f.t.Helper()
	f.restart()
	f.store.Reconcile(0)
	time.Sleep(150 * time.Second)
	if pages := f.sent(cfs.ScanReclaim); len(pages) != 3 || pages[2].Scan.Done != 3*scanChapter || pages[2].Scan.Total != scanShards {
		f.t.Fatalf("the pass has sent %d pages", len(pages))
	}
	f.stop()
}

func (f *scanFixture) want(shards int, stopped bool) {
	f.t.Helper()
	time.Sleep(time.Hour)
	if got, info := f.records(dev(1, 0)), f.store.Inspect()[0]; got != shards || info.ReclaimStoppedBytes > 0 != stopped {
		f.t.Errorf("%d shards remain and %d bytes are unexplained; want %d shards and stopped = %v", got, info.ReclaimStoppedBytes, shards, stopped)
	}
}

func TestScansResumeAfterARestart(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		f := newScanFixture(t)
		delete(f.table.rows[clusterPG], guardStripe(scanShards-1))
		f.interrupt()
		walked := f.sent(cfs.ScanMissing)
		f.restart()
		f.want(scanShards-1, false)
		asked := 0
		for _, q := range f.sent(cfs.ScanReclaim) {
			asked += len(q.Stripes)
		}
		if asked > scanChapter+scanChapter/4+1 { // the last page, a sample, and the dead shard again
			t.Errorf("the resumed pass asks for %d fates", asked)
		}
		if from, stopped := f.sent(cfs.ScanMissing)[0].Stripe, walked[len(walked)-1].Stripe; !stopped.Less(from) {
			t.Errorf("the scan for missing shards stopped at %v, and resumes after %v", stopped, from)
		}
	})
}

// The part that is left to audit has too few dead shards for an alarm. The guard must still see
// that the table has been replaced.
func TestResumedReclaimDistrustsTheEarlierAudit(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		f := newScanFixture(t)
		f.interrupt()
		f.lose(3*scanChapter + 2)
		f.restart()
		f.want(scanShards, true)
	})
}

func TestEvictionDoesNotWaitForReclaim(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		const other = clusterPG + 1
		f := newScanFixture(t)
		f.addGroup(other, cfs.Geometry{K: 1, M: 1}, dev(1, 0), dev(2, 0))
		moved := cfs.StripeID{Session: 2, Counter: 1}
		f.putShard(dev(1, 0), other, 1, nvme.Key{Stripe: moved}, make([]byte, cfs.BlockSize), false)
		f.commit(other, moved, cfs.BlockSize)
		f.restart()
		f.store.Reconcile(0)
		time.Sleep(10 * time.Second)
		f.table.change(func(m *cfs.Map) { m.Groups[1].Slots[0].Device, m.Groups[1].Epoch = dev(3, 0), 2 })
		time.Sleep(2 * time.Second)
		if pages := f.sent(cfs.ScanUrgent); f.has(dev(1, 0), moved, 0) || len(pages) != 1 || len(pages[0].Stripes) != 1 {
			t.Errorf("the moved shard remains, or eviction has sent %d pages", len(pages))
		}
	})
}

func TestFeedGoesOnAfterAGap(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		const missed = 40
		f := newScanFixture(t)
		f.lose(missed + 1)
		f.restart()
		freed := []cfs.Freed{{Pos: missed + 1, PG: clusterPG, Stripe: guardStripe(missed)}}
		began := time.Now()
		f.must(f.store.ApplyFeed(dev(1, 0), 0, freed, missed+1, missed+1))
		if f.has(dev(1, 0), guardStripe(missed), 0) || time.Since(began) > time.Second {
			t.Error("the feed waits for reclaim")
		}
		time.Sleep(time.Minute)
		f.restart() // The gap must still explain the dead shards.
		f.want(scanShards-missed-1, false)
		f.lose(scanShards) // It is used up.
		f.must(f.store.Reclaim(t.Context(), dev(1, 0)))
		f.want(scanShards-missed-1, true)
	})
}

// A gap explains so many dead shards that deleting them takes a second scan. The table is replaced
// during it.
func TestReclaimDeletesNoMoreThanItAudited(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		const missed = 2*scanChapter + 2
		f := newScanFixture(t)
		f.lose(missed)
		f.restart()
		f.must(f.store.ApplyFeed(dev(1, 0), 0, nil, missed+1, missed))
		for f.records(dev(1, 0)) == scanShards {
			time.Sleep(10 * time.Second)
		}
		f.table.mu.Lock()
		f.lose(scanShards)
		f.table.mu.Unlock()
		for f.store.Inspect()[0].LastReconcileNs == 0 && len(f.sent(cfs.ScanUrgent)) < 7 {
			time.Sleep(10 * time.Second)
		}
		if left := f.records(dev(1, 0)); left != scanShards-2*scanChapter {
			t.Errorf("%d shards remain", left)
		}
	})
}

func TestScrubDoesNotWaitForAWalk(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		f := newScanFixture(t)
		f.restart()
		ctx, cancel := context.WithTimeout(t.Context(), 15*time.Minute) // A walk takes 22 minutes.
		defer cancel()
		f.store.Scrub(ctx)
		if last := time.Unix(0, f.store.Inspect()[0].LastScrubNs); time.Since(last) > 2*time.Minute {
			t.Errorf("the last scrub was %v ago", time.Since(last))
		}
	})
}

// A group that is dropped may still have the shards of stripes that were never committed.
func TestDroppedGroupIsReclaimedSoon(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		const dropped = clusterPG - 1
		f := newScanFixture(t)
		f.addGroup(dropped, cfs.Geometry{K: 1, M: 1}, dev(1, 0), dev(2, 0))
		f.putShard(dev(1, 0), dropped, 1, nvme.Key{Stripe: cfs.StripeID{Session: 2, Counter: 1}}, make([]byte, cfs.BlockSize), false)
		f.restart()
		f.want(scanShards+1, false)
		f.table.change(func(m *cfs.Map) { m.Groups = m.Groups[:1] })
		f.want(scanShards, false)
	})
}
