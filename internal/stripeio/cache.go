package stripeio

import (
	"errors"
	"math"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/cfs"
)

const (
	// minCacheBytes is the smallest capacity of the cache: 16 stripes of 4+2.
	minCacheBytes = 64 << 20
	// idleTTL is how long an unused stripe stays cached, and hotTTL the same for a stripe that was
	// loaded for small reads.
	idleTTL = 5 * time.Second
	hotTTL  = time.Minute
	// hotReads is the number of small reads after which a stripe is loaded. A load costs about as
	// much as 20 reads of 4 KiB.
	hotReads = 8
	// maxHotLoads bounds the concurrent loads for small reads, which delay other fetches.
	maxHotLoads = 4
	// maxTracked bounds the uncached stripes whose reads are counted.
	maxTracked = 4096
	// hitsHalfLife is the interval at which all read counts are halved.
	hitsHalfLife = 15 * time.Second
	// urgent is a read count that evicts any unused stripe.
	urgent = math.MaxUint32

	hugePageBytes = 2 << 20
)

// stripeCache holds the data of whole stripes. Stripes are immutable, so entries are never stale.
//
// A degraded stripe is loaded for a sequential reader, which would otherwise fetch most shards
// twice: once for themselves and once to reconstruct the lost one.
//
// A stripe is also loaded after repeated small reads. It evicts only a stripe that is read less
// than half as often, so random reads of a working set that does not fit cause no thrashing.
type stripeCache struct {
	limit int64 // in bytes; 0 disables loads for small reads

	mu       sync.Mutex
	entries  map[cfs.StripeID]*cacheEntry
	bytes    int64                   // of entries, and of evicted entries that are still in use
	misses   map[cfs.StripeID]uint32 // recent small reads of uncached stripes
	hotLoads int                     // in flight
	minHits  uint32                  // a lower bound of the hits of evictable entries
	agedAt   time.Time
	closed   bool
}

// cacheEntry is a stripe that is cached or being loaded.
type cacheEntry struct {
	size  int           // of data, in bytes
	ready chan struct{} // closed when data or err is set
	data  []byte        // the data shards, concatenated
	err   error

	// Guarded by stripeCache.mu.
	refs       int // readers and the loader
	evicted    bool
	usedAt     time.Time
	hits       uint32
	hot        bool // loaded for small reads
	prefetched bool // readers wait for the load
}

// allocStripe allocates outside the Go heap, because the garbage collector would keep as much
// memory again in reserve.
func allocStripe(n int) ([]byte, error) {
	b, err := unix.Mmap(-1, 0, n, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_PRIVATE|unix.MAP_ANONYMOUS)
	if err != nil {
		return nil, cfs.E("allocate stripe buffer", cfs.KindOf(err), err)
	}
	if n >= hugePageBytes {
		_ = unix.Madvise(b, unix.MADV_HUGEPAGE) // only a hint
	}
	return b, nil
}

// freeStripe frees a result of allocStripe, which cannot fail.
func freeStripe(b []byte) { _ = unix.Munmap(b) }

// get returns a stripe that is cached or being prefetched, or nil. The caller releases it.
func (c *stripeCache) get(id cfs.StripeID) *cacheEntry {
	c.mu.Lock()
	defer c.mu.Unlock()
	e := c.entries[id]
	if e == nil || e.data == nil && !e.prefetched {
		return nil
	}
	e.acquire()
	return e
}

// has reports whether a stripe is fully loaded.
func (c *stripeCache) has(id cfs.StripeID) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	e := c.entries[id]
	return e != nil && e.data != nil
}

func (e *cacheEntry) acquire() {
	e.refs++
	e.hits++
	if e.err == nil { // Reads do not prolong the life of a failed load.
		e.usedAt = time.Now()
	}
}

func (c *stripeCache) release(e *cacheEntry) {
	c.mu.Lock()
	defer c.mu.Unlock()
	e.refs--
	c.freeLocked(e)
}

// addPrefetch returns a new entry for the caller to load. It returns nil if the stripe already has
// one or does not fit without an eviction.
func (c *stripeCache) addPrefetch(id cfs.StripeID, size int) *cacheEntry {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.entries[id] != nil {
		return nil
	}
	e := c.addLocked(id, size, 0)
	if e != nil {
		e.prefetched = true
	}
	return e
}

// getOrAdd returns a stripe's entry, which the caller releases and, if added is true, loads. It
// returns nil if the whole cache is in use.
func (c *stripeCache) getOrAdd(id cfs.StripeID, size int) (e *cacheEntry, added bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if e = c.entries[id]; e == nil {
		if e, added = c.addLocked(id, size, urgent), true; e == nil {
			return nil, false
		}
	}
	e.acquire()
	return e, added
}

// countMiss counts a small read of an uncached stripe. If the stripe is now worth caching, it
// returns a new entry for the caller to load.
func (c *stripeCache) countMiss(id cfs.StripeID, size int) *cacheEntry {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.limit == 0 || c.entries[id] != nil {
		return nil
	}
	if c.misses == nil {
		c.misses = map[cfs.StripeID]uint32{}
	}
	c.misses[id]++
	n := c.misses[id]
	if len(c.misses) > maxTracked {
		c.ageLocked()
	}
	if n < hotReads || c.hotLoads >= maxHotLoads {
		return nil
	}
	e := c.addLocked(id, size, n)
	if e != nil {
		e.hot, e.hits = true, n
		c.hotLoads++
		delete(c.misses, id)
	}
	return e
}

// addLocked adds an entry with a reference for its loader, or returns nil if there is no room. It
// evicts stripes with at most half as many hits, and none if hits is 0.
func (c *stripeCache) addLocked(id cfs.StripeID, size int, hits uint32) *cacheEntry {
	if c.closed {
		return nil
	}
	for c.bytes+int64(size) > max(c.limit, minCacheBytes) {
		if hits == 0 || hits != urgent && c.minHits > hits/2 {
			return nil
		}
		victimID, victim := c.coldestLocked()
		if victim == nil {
			return nil
		}
		if victim.hits > hits/2 {
			c.minHits = victim.hits
			return nil
		}
		c.evictLocked(victimID, victim)
	}
	if c.entries == nil {
		c.entries = map[cfs.StripeID]*cacheEntry{}
	}
	e := &cacheEntry{size: size, ready: make(chan struct{}), refs: 1, usedAt: time.Now()}
	c.entries[id] = e
	c.bytes += int64(size)
	return e
}

// coldestLocked returns the unreferenced entry with the fewest hits, or nil.
func (c *stripeCache) coldestLocked() (coldestID cfs.StripeID, coldest *cacheEntry) {
	for id, e := range c.entries {
		if e.refs == 0 && (coldest == nil || e.hits < coldest.hits || e.hits == coldest.hits && e.usedAt.Before(coldest.usedAt)) {
			coldestID, coldest = id, e
		}
	}
	return coldestID, coldest
}

// evictLocked removes an entry. Its memory is freed with its last reference.
func (c *stripeCache) evictLocked(id cfs.StripeID, e *cacheEntry) {
	delete(c.entries, id)
	e.evicted = true
	c.freeLocked(e)
}

func (c *stripeCache) freeLocked(e *cacheEntry) {
	if !e.evicted || e.refs > 0 {
		return
	}
	c.bytes -= int64(e.size)
	if e.data != nil {
		freeStripe(e.data)
		e.data = nil
	}
}

// finishLoad publishes the result of a load and drops the loader's reference. A failure stays
// cached for a while, so that reads bypass the cache without another attempt. ErrShardMissing is
// not cached, because the next read may find the shard elsewhere.
func (c *stripeCache) finishLoad(id cfs.StripeID, e *cacheEntry, data []byte, err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	e.data, e.err = data, err
	e.refs--
	if e.hot {
		c.hotLoads--
	}
	if errors.Is(err, ErrShardMissing) {
		c.evictLocked(id, e)
	}
	close(e.ready)
}

// expire evicts idle stripes and ages the read counts.
func (c *stripeCache) expire(now time.Time) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for id, e := range c.entries {
		ttl := idleTTL
		if e.hot && e.err == nil {
			ttl = hotTTL
		}
		if e.refs == 0 && now.Sub(e.usedAt) > ttl {
			c.evictLocked(id, e)
		}
	}
	if now.Sub(c.agedAt) > hitsHalfLife {
		c.agedAt = now
		c.ageLocked()
	}
}

// ageLocked halves all read counts.
func (c *stripeCache) ageLocked() {
	for id, n := range c.misses {
		if c.misses[id] = n / 2; n < 2 {
			delete(c.misses, id)
		}
	}
	for _, e := range c.entries {
		e.hits /= 2
	}
	c.minHits = 0
}

// close evicts all entries and rejects new ones.
func (c *stripeCache) close() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.closed = true
	for id, e := range c.entries {
		c.evictLocked(id, e)
	}
}
