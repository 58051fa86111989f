package stripeio

import (
	"math/rand/v2"
	"testing"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client/internal/bufpool"
	"github.com/claudefs/claudefs/internal/testkit"
)

func fullStripe(i int) stripeRange {
	return stripeRange{cfs.StripeID{Session: 1, Counter: uint64(i)}, 0, stripeSize}
}

func completeLoad(t *testing.T, c *stripeCache, e *cacheEntry) {
	t.Helper()
	c.finishLoad(e, bufpool.Buffer{Bytes: []byte{0}}, nil)
}

func TestRepeatedSmallReadsLoadTheStripe(t *testing.T) {
	f := newFixture(t, Config{CacheBytes: 1})
	for range stripeSize/maxSmallRead*100/missCredit + 1 {
		f.verify(t, maxSmallRead)
	}
	testkit.Eventually(t, "the stripe is cached", func() bool { return f.Cached(&f.extent) })
	fetched := f.stats.BytesFetched.Load()
	if f.verify(t, stripeSize); f.stats.BytesFetched.Load() != fetched {
		t.Error("a cached stripe was fetched again")
	}
	if f.cache.expire(time.Now().Add(2 * hotTTL)); f.Cached(&f.extent) {
		t.Error("an idle stripe stays cached")
	}
}

func TestCacheIsBounded(t *testing.T) {
	var c stripeCache
	var held []*cacheEntry
	for i := range minCacheBytes / stripeSize {
		e, added := c.getOrAdd(fullStripe(i))
		if !added {
			t.Fatalf("stripe %d was not added", i)
		}
		completeLoad(t, &c, e)
		held = append(held, e)
	}
	if e, _ := c.getOrAdd(fullStripe(99)); e != nil {
		t.Error("the capacity was exceeded")
	}
	if e, added := c.getOrAdd(fullStripe(3)); e != held[3] || added {
		t.Error("a cached stripe is loaded again")
	}
	c.release(held[3], 0)
	c.release(held[7], 0)
	if _, added := c.getOrAdd(fullStripe(99)); !added || c.findLocked(fullStripe(7)) != nil || held[7].isLoaded() {
		t.Error("the unused stripe was not evicted")
	}
	for i, e := range held {
		if i != 7 {
			c.release(e, 0)
		}
	}
	if c.expire(time.Now().Add(time.Hour)); len(c.entries) != 1 || c.bytes != stripeSize {
		t.Errorf("%d entries and %d bytes are left, want only the stripe in use", len(c.entries), c.bytes)
	}
}

func TestFailedLoads(t *testing.T) {
	var c stripeCache
	r := fullStripe(1)
	e, _ := c.getOrAdd(r)
	c.finishLoad(e, bufpool.Buffer{}, ErrShardMissing)
	if c.release(e, 0); c.findLocked(r) != nil {
		t.Error("a missing shard is cached")
	}
	e, _ = c.getOrAdd(r)
	c.finishLoad(e, bufpool.Buffer{}, cfs.Unavailable)
	c.release(e, 0)
	failedAt := e.usedAt
	if _, added := c.getOrAdd(r); added || e.usedAt != failedAt {
		t.Error("a failure is not cached, or a read prolongs it")
	}
	c.release(e, 0)
	if c.expire(failedAt.Add(idleTTL + time.Second)); len(c.entries) != 0 || c.bytes != 0 {
		t.Error("a failure does not expire")
	}
}

func TestCacheDoesNotThrash(t *testing.T) {
	const stripes, reads = 64, 100_000 // 16 stripes fit
	c := stripeCache{limit: 1}
	defer c.close()
	rng := rand.New(rand.NewPCG(3, 4))
	hits, loads := 0, 0
	read := func(r stripeRange) {
		if e := c.get(r); e != nil {
			hits++
			c.release(e, maxSmallRead)
		} else if e := c.countMiss(r, maxSmallRead); e != nil {
			loads++
			completeLoad(t, &c, e)
		}
	}
	for range reads {
		read(fullStripe(rng.IntN(stripes)))
	}
	if hits < reads/5 || loads > reads/1000 {
		t.Errorf("%d hits and %d loads in %d reads", hits, loads, reads)
	}
	// A hotter stripe gets in once the counts of the others have aged.
	hot := fullStripe(stripes)
	for i := 0; !c.has(hot); i++ {
		if i == 10_000 {
			t.Fatal("the hot stripe is never cached")
		}
		if i%100 == 0 {
			c.ageLocked()
		}
		read(hot)
	}
}

func TestSmallReadsFetchAtMostTwiceTheirBytes(t *testing.T) {
	for _, stripes := range []int{1, 3, 16, 64, 2000} {
		c := stripeCache{limit: 1}
		rng := rand.New(rand.NewPCG(5, 6))
		fetched, hits := 0, 0
		for reads := 1; reads <= 50_000; reads++ {
			r := fullStripe(rng.IntN(stripes))
			if e := c.get(r); e != nil {
				hits++
				c.release(e, cfs.BlockSize)
				continue
			}
			fetched += cfs.BlockSize
			if e := c.countMiss(r, cfs.BlockSize); e != nil {
				fetched += stripeSize
				completeLoad(t, &c, e)
			}
			if fetched > 2*reads*cfs.BlockSize {
				t.Fatalf("%d stripes: %d bytes fetched for %d reads", stripes, fetched, reads)
			}
		}
		if c.close(); stripes <= 16 && hits < 30_000 {
			t.Errorf("%d stripes fit, but only %d reads hit", stripes, hits)
		}
	}
}
