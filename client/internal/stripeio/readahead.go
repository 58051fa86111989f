package stripeio

import (
	"slices"
	"sort"
	"sync"

	"github.com/claudefs/claudefs/cfs"
)

// MaxReadAhead returns the limit of one stream's window. Two such streams fit into the cache.
func (c *Client) MaxReadAhead(inFlightBytes int64) uint64 {
	return uint64(min(inFlightBytes, c.cache.capacity()) / 4)
}

// ReadAhead starts loading the part of w that is due. The data leaves the cache when it has been
// read, or when its stream ends. ReadAhead does nothing if the cache has no room.
func (c *Client) ReadAhead(extents []cfs.Extent, w Window) {
	requested := w.stream.requested.Load()
	from := max(requested, w.from)
	extents = overlapping(extents, from, w.to)
	if len(extents) == 0 {
		return
	}
	to := batchEnd(extents, from, w)
	if to <= from || !w.stream.requested.CompareAndSwap(requested, to) {
		return
	}
	var parts []*cfs.Extent
	for _, x := range overlapping(extents, from, to) {
		switch {
		case !isFragment(&x) && max(w.to-w.from, w.size) >= x.Len/degradedFraction && c.isDegraded(&x):
			// Each part of the stripe would fetch the other shards again. That includes the part before
			// the window, which a late parallel read may still need.
			parts = append(parts, new(x))
		case x.Kind == cfs.ExtentStripe:
			parts = append(parts, new(x.Slice(max(from, x.Off), min(to, x.End()))))
		}
	}
	for _, s := range joinExtents(parts) {
		if g := c.maps.Current().groups[s.first.PG]; g != nil {
			if e := c.cache.addStreamed(s.stripeRange, s.wanted); e != nil {
				w.stream.loads.add(&c.cache, e)
				c.startLoad(*s.first, g, e)
			}
		}
	}
}

// overlapping returns the extents that overlap [from, to).
func overlapping(extents []cfs.Extent, from, to uint64) []cfs.Extent {
	extents = extents[sort.Search(len(extents), func(i int) bool { return extents[i].End() > from }):]
	return extents[:sort.Search(len(extents), func(i int) bool { return extents[i].Off >= to })]
}

// batchEnd returns the offset up to which w is loaded now. extents overlap the rest of w, which
// starts at from.
//
// Whole stripes are loaded as they enter the window. Anything else waits until half of the window
// is left to load, so that requests are large, and a batch has many fragments of each stripe.
func batchEnd(extents []cfs.Extent, from uint64, w Window) uint64 {
	last, half := &extents[len(extents)-1], (w.to-w.from)/2
	switch {
	case w.urgent:
	case from > w.from+half:
		for i := 0; i < len(extents) && !isFragment(&extents[i]) && extents[i].End() <= w.to; i++ {
			from = extents[i].End()
		}
		return from
	case last.End() > w.to && last.Len <= half:
		return last.Off
	}
	return min(w.to, last.End())
}

// isFragment reports whether x is less than most of a stripe.
func isFragment(x *cfs.Extent) bool {
	return x.Kind != cfs.ExtentStripe || isPacked(x) || 4*x.Len < 3*uint64(x.StripeLen)
}

func (c *Client) isDegraded(x *cfs.Extent) bool {
	m := c.maps.Current()
	g := m.groups[x.PG]
	return g != nil && c.degraded(m, g)
}

// streamLoads tracks the cache entries that were added for a stream.
type streamLoads struct {
	mu      sync.Mutex
	cache   *stripeCache // nil before the first entry
	entries []*cacheEntry
}

func (l *streamLoads) add(c *stripeCache, e *cacheEntry) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(l.entries) == cap(l.entries) {
		l.entries = c.withoutEvicted(l.entries)
		l.entries = slices.Grow(l.entries, len(l.entries)) // so that the next search is as far away
	}
	l.cache, l.entries = c, append(l.entries, e)
}

// abandon evicts the entries, which would otherwise keep other streams from reading ahead.
func (l *streamLoads) abandon() {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.cache != nil {
		l.cache.evict(l.entries)
	}
	l.entries = nil
}
