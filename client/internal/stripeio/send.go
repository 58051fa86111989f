package stripeio

import (
	"context"
	"sort"

	"github.com/claudefs/claudefs/cfs"
)

// SendCached calls send with the n bytes that extents hold at off, and returns its result. It
// returns false without the call unless one cache entry holds all of them as plain text.
func (c *Client) SendCached(ctx context.Context, extents []cfs.Extent, off uint64, n int, send func([]byte) bool) bool {
	i := sort.Search(len(extents), func(i int) bool { return extents[i].End() > off })
	if i == len(extents) {
		return false
	}
	x := &extents[i]
	g := c.maps.Current().groups[x.PG]
	if x.Kind != cfs.ExtentStripe || x.Off > off || x.End() < off+uint64(n) || g == nil || g.Key != 0 {
		return false
	}
	from := x.StripeOff + uint32(off-x.Off)
	e := c.cache.get(stripeRange{x.Stripe, from, from + uint32(n)})
	if e == nil {
		return false
	}
	defer c.cache.release(e, n)
	select {
	case <-e.ready:
		return e.err == nil && send(e.data[from-e.blocks().off:][:n])
	case <-ctx.Done():
		return false
	}
}
