package stream

import (
	"context"
	"crypto/sha256"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client"
	"github.com/claudefs/claudefs/internal/repl"
)

const (
	// leastFetch is what a smaller fetch counts as, which bounds the concurrent requests.
	leastFetch = minWindow / 128
	// A put that finds no space is repeated for spaceWait, because devices free deleted data late.
	spaceWait = 2 * time.Second
)

// fetch copies parts of one stripe of the peer into this site. Small files that share a stripe
// there thus share one here. In all its lists, Off is the offset in the fetched bytes.
type fetch struct {
	extents []cfs.Extent // the peer's, or inline
	origins []repl.Piece
	similar []cfs.Extent // local extents that probably have the same bytes, or nil
	size    uint64
	drops   uint64 // copier.drops at its start

	users   int  // transfers
	spooled bool // the spool holds local
	ctx     context.Context
	cancel  context.CancelFunc
	started bool // guarded by copier.mu

	// These are set when done is closed.
	done  chan struct{}
	err   error
	local []cfs.Extent
	put   *client.Stripes // nil if the site already had the bytes
}

func (f *fetch) isDone() bool {
	select {
	case <-f.done:
		return true
	default:
		return false
	}
}

// isInline reports whether the bytes are already here, so that the fetch does not use the link.
func (f *fetch) isInline() bool { return f.extents[0].Kind == cfs.ExtentInline }

func (f *fetch) weight() uint64 { return max(f.size, leastFetch) }

// copier runs fetches in order, and lets transfers share them. Only the goroutine that commits
// calls its methods.
type copier struct {
	*site
	call func(context.Context, *request) (*response, error)

	fetches  []*fetch // oldest first; some have no users left
	unused   int
	byOrigin map[repl.Origin][]*fetch
	// drops counts the times that the spool has freed stripes. A fetch that started before one may
	// have failed for lack of that space.
	drops uint64

	mu       sync.Mutex
	waiting  []*fetch
	inFlight uint64
	window   window
	fresh    map[cfs.StripeID]freshStripe
}

// freshStripe is what the first commit of a stripe needs.
type freshStripe struct {
	epoch   cfs.PGEpoch
	origins repl.Provenance
}

func newCopier(s *site, call func(context.Context, *request) (*response, error)) *copier {
	return &copier{site: s, call: call, byOrigin: map[repl.Origin][]*fetch{}, fresh: map[cfs.StripeID]freshStripe{}}
}

func (c *copier) newFetch(ctx context.Context) *fetch {
	f := &fetch{done: make(chan struct{}), drops: c.drops}
	f.ctx, f.cancel = context.WithCancel(ctx)
	c.fetches = append(c.fetches, f)
	return f
}

// dispatch queues fetches, and starts as many as may be in flight after some bytes have landed.
func (c *copier) dispatch(landed uint64, queued ...*fetch) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.inFlight -= landed
	for c.waiting = append(c.waiting, queued...); len(c.waiting) > 0; c.waiting = c.waiting[1:] {
		f := c.waiting[0]
		if f.ctx.Err() != nil {
			f.err = canceled(f.ctx)
			close(f.done)
			continue
		}
		if c.inFlight+f.weight() > c.window.size() {
			return
		}
		first := c.inFlight == 0
		c.inFlight, f.started = c.inFlight+f.weight(), true
		go func() {
			start := time.Now()
			if f.err = c.run(f); f.err == nil && !f.isInline() {
				c.observe(f, start, first)
			}
			close(f.done)
			c.dispatch(f.weight())
		}()
	}
}

func (c *copier) observe(f *fetch, start time.Time, first bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.window.observe(f.weight(), start, time.Now(), first)
}

// prefetchBytes returns how much data is copied ahead of the entries that are to be applied next.
func (c *copier) prefetchBytes() uint64 {
	c.mu.Lock()
	defer c.mu.Unlock()
	return 2 * c.window.size()
}

func (c *copier) run(f *fetch) error {
	data, err := c.read(f)
	if err != nil || data == nil {
		f.local = f.similar
		return err
	}
	start := c.Now()
	for f.put, err = c.Cluster.Put(f.ctx, data); err != nil; f.put, err = c.Cluster.Put(f.ctx, data) {
		if !errors.Is(err, cfs.NoSpace) || c.Now().Sub(start) >= spaceWait || c.pause(f.ctx, spaceWait/4) != nil {
			return err
		}
	}
	f.local = f.put.Extents
	c.mu.Lock()
	defer c.mu.Unlock()
	for i, x := range f.local {
		s := freshStripe{f.put.Epochs[i], repl.Provenance{Stripe: stripeOf(&x)}}
		if f.origins != nil {
			s.origins.Pieces = repl.Provenance{Pieces: f.origins}.Trace(0, uint32(x.Off), uint32(x.Len))
		}
		c.fresh[x.Stripe] = s
	}
	return nil
}

// read returns the bytes of a fetch, or nil if its similar extents have the same.
func (c *copier) read(f *fetch) (data []byte, err error) {
	if f.isInline() {
		for i := range f.extents {
			data = append(data, f.extents[i].Inline...)
		}
		return data, nil
	}
	req := &request{verb: verbRead, extents: f.extents}
	if f.similar != nil {
		if mine := make([]byte, f.size); c.Cluster.Read(f.ctx, f.similar, mine) == nil {
			sum := sha256.Sum256(mine)
			req.hash = sum[:]
		}
	}
	resp, err := c.call(f.ctx, req)
	switch {
	case err != nil:
		return nil, err
	case resp.data == nil && req.hash != nil, uint64(len(resp.data)) == f.size:
		return resp.data, nil
	}
	return nil, peerError{cfs.Errorf("", cfs.BadRequest, "the other site returned %d bytes instead of %d", len(resp.data), f.size)}
}

// release ends a transfer's use of a fetch. After the last, its uncommitted stripes are abandoned.
func (c *copier) release(f *fetch) {
	if f.users--; f.users > 0 {
		return
	}
	f.cancel()
	c.mu.Lock()
	started := f.started
	c.mu.Unlock()
	if started {
		<-f.done
	}
	if f.put != nil {
		c.committed(f.local)
		f.put.Release()
	}
	for _, p := range f.origins {
		if c.byOrigin[p.Origin] = slices.DeleteFunc(c.byOrigin[p.Origin], func(o *fetch) bool { return o == f }); len(c.byOrigin[p.Origin]) == 0 {
			delete(c.byOrigin, p.Origin)
		}
	}
	if c.unused++; 2*c.unused > len(c.fetches) {
		c.fetches, c.unused = slices.DeleteFunc(c.fetches, func(f *fetch) bool { return f.users == 0 }), 0
	}
}

// forget stops sharing the present fetches, because some of their stripes cannot be committed.
func (c *copier) forget() {
	clear(c.byOrigin)
	c.fetches, c.unused = nil, 0
}

// prepare sets the epochs of an operation, and returns the origins of its new stripes.
func (c *copier) prepare(op *cfs.Op) (copied []repl.Provenance) {
	c.mu.Lock()
	defer c.mu.Unlock()
	op.Epochs = nil
	for i := range op.Extents {
		s, ok := c.fresh[op.Extents[i].Stripe]
		if ok && !slices.Contains(op.Epochs, s.epoch) {
			op.Epochs = append(op.Epochs, s.epoch)
		}
		if s.origins.Pieces != nil {
			copied = append(copied, s.origins)
		}
	}
	return copied
}

// committed notes that the stripes of extents need no epoch any more.
func (c *copier) committed(xs []cfs.Extent) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for i := range xs {
		delete(c.fresh, xs[i].Stripe)
	}
}
