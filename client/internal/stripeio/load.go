package stripeio

import (
	"context"
	"errors"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client/internal/ctxsync"
	"github.com/claudefs/claudefs/ec"
)

const (
	// maxSmallRead is the largest read, in bytes, that counts towards caching its stripe.
	maxSmallRead = 64 << 10
	// A read of at least 1/degradedFraction of a degraded stripe loads the whole stripe.
	degradedFraction = 4
)

// Cached reports whether a stripe can be read without a request.
func (c *Client) Cached(id cfs.StripeID) bool { return c.cache.has(id) }

// Prefetch loads the stripes of extents into the cache in the background, up to budget bytes. It
// returns the unused budget.
func (c *Client) Prefetch(extents []cfs.Extent, budget int) int {
	for i := range extents {
		x := &extents[i]
		g := c.maps.Current().groups[x.PG]
		if x.Kind != cfs.ExtentStripe || g == nil {
			continue
		}
		if int(x.StripeLen) > budget {
			break
		}
		budget -= int(x.StripeLen)
		if e := c.cache.addPrefetch(x.Stripe, ec.StripeBytes(g.Geometry, x.StripeLen)); e != nil {
			c.startLoad(*x, g, e)
		}
	}
	return budget
}

// readCached serves the reads of one stripe from the cache, loading the stripe if that pays off. It
// returns false if the caller has to fetch the shards. total is the size of the whole request.
func (c *Client) readCached(ctx context.Context, reads []shardRead, total int, key *stripeCipher) bool {
	rd := &reads[0]
	if rd.group == nil || rd.cacheFill {
		return false
	}
	wanted := 0
	for i := range reads {
		wanted += len(reads[i].dst)
	}
	e := c.cache.get(rd.extent.Stripe)
	if e == nil && rd.extent.StripeLen > cfs.SmallStripe {
		e = c.onMiss(rd.extent, rd.group, wanted, total)
	}
	if e == nil {
		return false
	}
	defer c.cache.release(rd.extent.Stripe, e, wanted)
	select {
	case <-e.ready:
	case <-ctx.Done():
		rd.err = ctxsync.Error(ctx, "read")
		return true
	}
	if e.err != nil {
		rd.err = e.err
		return errors.Is(e.err, ErrShardMissing) // Otherwise the requested shards may be readable.
	}
	for i := range reads {
		if r := &reads[i]; r.group != nil {
			off := r.stripeOff()
			key.apply(r.dst, e.data[off:][:r.r.DataLen], off)
		}
	}
	return true
}

// onMiss decides whether to load an uncached stripe. For a large but partial read of a degraded
// stripe it returns an entry, which the caller waits for and releases. Small reads never wait: the
// stripe is loaded for later ones.
func (c *Client) onMiss(x *cfs.Extent, g *cfs.PG, wanted, total int) *cacheEntry {
	size := ec.StripeBytes(g.Geometry, x.StripeLen)
	if total <= maxSmallRead {
		if e := c.cache.countMiss(x.Stripe, size, wanted); e != nil {
			c.startLoad(*x, g, e)
		}
		return nil
	}
	if total < int(x.StripeLen)/degradedFraction || wanted >= int(x.StripeLen) || !c.degraded(c.maps.Current(), g) {
		return nil
	}
	e, added := c.cache.getOrAdd(x.Stripe, size)
	if added {
		c.startLoad(*x, g, e)
	}
	return e
}

// startLoad loads a stripe in the background. It does not use a reader's context, because other
// readers may wait for the same load.
func (c *Client) startLoad(x cfs.Extent, g *cfs.PG, e *cacheEntry) {
	c.wg.Go(func() {
		data, err := c.load(&x, g, e)
		if err == nil {
			c.stats.StripesCached.Add(1)
		}
		c.cache.finishLoad(x.Stripe, e, data, err)
	})
}

// load reads the data shards of a stripe. It makes one attempt, because the shards that a reader
// needs may be available even if others are not.
func (c *Client) load(x *cfs.Extent, g *cfs.PG, e *cacheEntry) (data []byte, err error) {
	if data = e.spare; data == nil {
		if data, err = allocStripe(e.size); err != nil {
			return nil, err
		}
	}
	ranges := ec.Cover(g.Geometry, x.StripeLen, 0, x.StripeLen)
	if len(ranges) == 0 { // The map is stale: the stripe does not fit the group's geometry.
		freeStripe(data)
		return nil, ErrShardMissing
	}
	shardSize := g.Geometry.ShardSize(x.StripeLen)
	reads := make([]shardRead, len(ranges))
	for i, r := range ranges {
		r.DataOff, r.DataLen = 0, r.Len // Include the padding, to receive in place.
		reads[i] = shardRead{extent: x, group: g, r: r, dst: data[uint32(r.Shard)*shardSize:][:r.Len], cacheFill: true}
	}
	if err := c.readShards(c.ctx, reads, false); err != nil {
		freeStripe(data)
		return nil, err
	}
	return data, nil
}
