package client

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/ec"
	"github.com/claudefs/claudefs/internal/optrace"
	"github.com/claudefs/claudefs/wire"
	"github.com/claudefs/claudefs/wire/wirepb"
)

const (
	// putAttempt bounds one attempt to put a shard.
	putAttempt = 5 * time.Second
	// takeBackAttempt bounds the deletion of the shards of a stripe that is given up.
	takeBackAttempt = time.Second
	// maxInlineTogether bounds what is inline of chunks that are sealed together: the log of the metadata is written three times,
	// and synced once for each MiB of it, while a stripe takes as many small writes at once.
	maxInlineTogether = 64 << 10
	// spaceWait is how long a put that met a full device waits for groups without it: the
	// cluster plans them when the device's node has reported it.
	spaceWait = 3 * time.Second
)

// put makes the bytes of chunks that were sealed together durable and hands them to the committer.
func (n *inode) put(ks []*chunk) {
	sess := n.c.session.Load()
	ctx, end := n.c.began(optrace.Commit, n.ino)
	err := n.c.putChunks(ctx, sess, ks)
	for cfs.KindOf(err) == cfs.NoSpace && n.stall(ks) {
		sleep(ctx, maxBackoff)
		err = n.c.putChunks(ctx, n.c.session.Load(), ks)
	}
	end(err)
	n.mu.Lock()
	defer n.mu.Unlock()
	ks = slices.DeleteFunc(ks, func(k *chunk) bool {
		if k.state != chunkDropped {
			k.state = chunkPut
			return false
		}
		n.free(k)
		return true
	})
	if len(ks) == 0 {
		return
	}
	if err != nil {
		n.leaveLocked(func(o *chunk) bool { return slices.Contains(ks, o) }, err)
	}
	n.kickLocked() // after a failure too: what is put already may have waited for these chunks
}

// stall fails the flushes that wait for a put that found no space, and reports whether the put is to
// be retried. Accepted data is kept until there is room, unless its file is deleted.
func (n *inode) stall(ks []*chunk) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, k := range ks {
		k.settle()
	}
	n.stalls++
	n.movedLocked()
	return slices.ContainsFunc(ks, func(k *chunk) bool { return k.state != chunkDropped })
}

// putChunks turns the bytes of chunks, a set of together's, into extents: inline where they are few, else as
// many stripes as the groups of the moment need, which the chunks share.
func (c *Client) putChunks(ctx context.Context, sess *session, ks []*chunk) error {
	n := 0
	for _, k := range ks {
		if k.sess != sess { // another may have written there since that ended
			return cfs.E("put", cfs.NoSession, nil)
		}
		n += k.n
	}
	if ks[0].n <= cfs.MaxInline && n <= maxInlineTogether && !c.inlineFull.Load() {
		for _, k := range ks {
			k.extents = []cfs.Extent{{Off: k.off, Len: uint64(k.n), Kind: cfs.ExtentInline, Inline: k.data()}}
		}
		return nil
	}
	select {
	case c.puts <- struct{}{}:
	case <-ctx.Done():
		return cfs.E("put", cfs.Closed, ctx.Err())
	}
	defer func() { <-c.puts }()
	buf := ks[0].slab.b
	if len(ks) > 1 {
		buf = c.parity.get(n + slabPad)
		defer c.parity.put(buf)
		at := 0
		for _, k := range ks {
			at += copy(buf[at:], k.data())
		}
	}
	var put []cfs.Extent // by their places in buf
	in := &shared{sess: sess}
	in.chunks.Store(int32(len(ks)))
	for _, k := range ks {
		k.shared = in
	}
	for at := 0; at < n; {
		x, epoch, err := c.putStripe(ctx, sess, buf[at:], n-at)
		if err != nil {
			return err // the chunks leave, and with the last of them what was put
		}
		x.Off = uint64(at)
		at += int(x.Len)
		put = append(put, x)
		in.stripes, in.epochs = append(in.stripes, x.Stripe.Counter), append(in.epochs, epoch)
	}
	from := uint64(0)
	for _, k := range ks {
		end := from + uint64(k.n)
		for i := range put {
			if x := &put[i]; x.Off < end && x.End() > from {
				part := x.Slice(max(x.Off, from), min(x.End(), end))
				part.Off += k.off - from
				k.extents = append(k.extents, part)
			}
		}
		from = end
	}
	return nil
}

// putStripe puts up to n of buf's bytes as one stripe, in one group after another
// until all its shards are durable. buf has room after the n bytes for padding.
func (c *Client) putStripe(ctx context.Context, sess *session, buf []byte, n int) (cfs.Extent, cfs.PGEpoch, error) {
	start := time.Now()
	var fullAt time.Time // since when devices are full, and in which version of the map
	var fullIn uint64
	backoff := minBackoff
	for try := 0; ; try++ {
		l := c.layout.get()
		g := c.pickGroup(l, n)
		err := error(cfs.E("put", cfs.Unavailable, errNoGroup))
		if g != nil {
			id := cfs.StripeID{Session: sess.id, Counter: sess.stripes.take()}
			size := min(n, int(g.Geometry.MaxData()))
			if err = c.putShards(ctx, g, id, buf, uint32(size)); err == nil {
				if time.Since(start) > complainAfter {
					c.relieved()
				}
				x := cfs.Extent{Len: uint64(size), Kind: cfs.ExtentStripe, Stripe: id, PG: g.ID, StripeLen: uint32(size)}
				return x, cfs.PGEpoch{PG: g.ID, Epoch: g.Epoch}, nil
			}
			sess.stripes.settle(id.Counter)
			c.stats.putRetries.Add(1)
		}
		if ctx.Err() != nil {
			return cfs.Extent{}, cfs.PGEpoch{}, cfs.E("put", cfs.Closed, ctx.Err())
		}
		if errors.Is(err, cfs.NoSpace) {
			if fullAt.IsZero() || fullIn != l.Version { // the groups may be others
				fullAt, fullIn = time.Now(), l.Version
			}
			if time.Since(fullAt) > c.forSpace || c.spaceless(l) {
				return cfs.Extent{}, cfs.PGEpoch{}, err
			}
		}
		if time.Since(start) > complainAfter {
			c.complain("waiting for storage that takes writes", err)
		}
		if try > 0 || g == nil {
			sleep(ctx, backoff)
			backoff = min(2*backoff, maxBackoff)
		}
		if err := c.refreshMap(ctx); err != nil {
			c.log.Debug("map not refreshed", "err", err)
		}
	}
}

// errNoGroup is the cause while too few devices are up, or all groups have a
// device that has just failed.
var errNoGroup = errors.New("no writable placement group")

func sleep(ctx context.Context, d time.Duration) {
	select {
	case <-ctx.Done():
	case <-time.After(d):
	}
}

// putShards encodes a stripe and puts its shards in parallel. It returns when all
// have answered, so that buf can be used again.
func (c *Client) putShards(ctx context.Context, g *cfs.PG, id cfs.StripeID, buf []byte, n uint32) error {
	began := time.Now()
	codec, err := c.codecs.For(g.Geometry)
	if err != nil {
		return err
	}
	shards := make([][]byte, 0, g.Geometry.Total())
	if shards, err = ec.Split(shards, g.Geometry, n, buf[:ec.StripeBytes(g.Geometry, n)]); err != nil {
		return err
	}
	if g.Geometry.K == 1 { // copies need no memory of their own
		for range g.Geometry.M {
			shards = append(shards, shards[0])
		}
	} else {
		parity := c.parity.get(int(g.Geometry.M) * len(shards[0]))
		defer c.parity.put(parity)
		for i := range int(g.Geometry.M) {
			shards = append(shards, parity[i*len(shards[0]):(i+1)*len(shards[0])])
		}
		if err := codec.Encode(shards); err != nil {
			return err
		}
	}
	optrace.From(ctx).Since(optrace.Coding, began)
	ctx, end := c.flights.begin(ctx, g)
	defer end()
	errs := make([]error, len(shards))
	put := func(i int) {
		errs[i] = c.putShard(ctx, g, id, i, shards[i])
		if errs[i] != nil && !errors.Is(errs[i], cfs.NoSpace) { // of full devices it is good to know all
			end() // the stripe is put again whole: nothing waits for its other shards
		}
	}
	var wg sync.WaitGroup
	for i := range shards[1:] {
		wg.Go(func() { put(i + 1) })
	}
	put(0)
	wg.Wait()
	err = worst(errs)
	if err != nil {
		c.takeBack(g, id, errs)
	}
	return err
}

// takeBack deletes what is there of a stripe that could not be put whole, and never will be
// named: a writer that goes on trying would fill the other devices with it before their nodes
// find out. What is not reached stays for them to find.
func (c *Client) takeBack(g *cfs.PG, id cfs.StripeID, errs []error) {
	ctx, cancel := context.WithTimeout(c.ctx, takeBackAttempt)
	defer cancel()
	devices := c.layout.get().devices
	var wg sync.WaitGroup
	for i, err := range errs {
		at := devices[g.Slots[i].Device]
		if err != nil || at == nil {
			continue
		}
		wg.Go(func() {
			req := &wirepb.DeleteShards{Device: uint32(g.Slots[i].Device), Keys: []*wirepb.ShardKey{shardKey(id, i)}}
			if _, err := c.data.Call(ctx, at.addr, wire.OpDeleteShards, req, nil, &wirepb.Empty{}, nil); err != nil {
				c.log.Debug("a shard of a stripe that is given up was not deleted", "device", g.Slots[i].Device, "stripe", id, "shard", i, "err", err)
			}
		})
	}
	wg.Wait()
}

// worst picks the failure that says most about what to do: no space, which more
// attempts may not mend, over any other, and one that is given up because of
// another last.
func worst(errs []error) error {
	var first error
	for _, err := range errs {
		if errors.Is(err, cfs.NoSpace) {
			return err
		}
		if err != nil && (first == nil || errors.Is(first, cfs.Canceled)) {
			first = err
		}
	}
	return first
}

func (c *Client) putShard(ctx context.Context, g *cfs.PG, id cfs.StripeID, shard int, data []byte) error {
	device := g.Slots[shard].Device
	at, ok := c.layout.get().devices[device]
	if !ok {
		return cfs.Errorf("put shard", cfs.Unavailable, "device %v has no address", device)
	}
	req := &wirepb.PutShard{Device: uint32(device), Pg: uint32(g.ID), Epoch: uint32(g.Epoch),
		Key:  shardKey(id, shard),
		Crcs: ec.BlockCRCs(make([]byte, 0, 4*len(data)/cfs.BlockSize), id, uint8(shard), 0, data)}
	ctx, cancel := context.WithTimeout(ctx, putAttempt)
	defer cancel()
	if _, err := c.data.Call(ctx, at.addr, wire.OpPutShard, req, [][]byte{data}, nil, nil); err != nil {
		c.suspect(device, err)
		return err
	}
	c.stats.shardsPut.Add(1)
	c.stats.bytesPut.Add(uint64(len(data)))
	return nil
}

func shardKey(id cfs.StripeID, shard int) *wirepb.ShardKey {
	return &wirepb.ShardKey{StripeSession: uint64(id.Session), StripeCounter: id.Counter, Shard: uint32(shard)}
}

// suspect passes a device over for a while after a failure that is its own.
func (c *Client) suspect(d cfs.DeviceID, err error) {
	switch cfs.KindOf(err) {
	case cfs.Unavailable, cfs.Timeout, cfs.IO, cfs.Closed, cfs.Denied:
		c.suspects.add(d)
	case cfs.NoSpace:
		c.full.add(d)
	}
}

// bufPool keeps buffers for parity and for ranges that are not read in place; it
// is bounded by what uses it: maxPuts stripes and the reads in flight.
type bufPool struct{ pool sync.Pool }

func (p *bufPool) get(n int) []byte {
	if b, ok := p.pool.Get().(*[]byte); ok && cap(*b) >= n {
		return (*b)[:n]
	}
	return make([]byte, n, max(n, cfs.MaxShardSize))
}

func (p *bufPool) put(b []byte) { p.pool.Put(&b) }
