package stripeio

import (
	"context"
	"errors"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client/internal/ctxsync"
	"github.com/claudefs/claudefs/ec"
	"github.com/claudefs/claudefs/internal/ctxtime"
	"github.com/claudefs/claudefs/wire"
	"github.com/claudefs/claudefs/wire/wirepb"
)

// fetchTimeout is how long the fetch of a part may make no progress.
const fetchTimeout = 2 * time.Second

// fetch reads a part from the slot's holder. With opts.anyDevice it also tries the target of a
// backfill. Its error is then transient if either device may return.
func (c *Client) fetch(ctx context.Context, g *cfs.PG, id cfs.StripeID, p *part, opts gatherOptions) error {
	slot := g.Slots[p.shard]
	attempt := wire.WithStallTimeout(ctx, fetchTimeout)
	err := c.fetchFrom(attempt, holder(slot), id, p, opts.confirmed && !slot.Filling)
	if err == nil || !opts.anyDevice || !slot.Filling {
		return err
	}
	targetErr := c.fetchFrom(attempt, slot.Device, id, p, false)
	if targetErr != nil && wire.Transient(err) && !c.maps.Current().isOut(slot.Source) {
		return err
	}
	return targetErr
}

// partRequest is a request for one part. It is one allocation.
type partRequest struct {
	device    cfs.DeviceID
	id        cfs.StripeID
	part      *part
	mustExist bool // a missing shard is reported

	call  wire.SerialCall
	req   wirepb.GetShard
	key   wirepb.ShardKey
	reply wirepb.GetShardReply
}

func (c *Client) newPartRequest(device cfs.DeviceID, id cfs.StripeID, p *part, mustExist bool) (*partRequest, error) {
	addr, err := c.maps.Current().addr(device)
	if err != nil {
		return nil, err
	}
	q := &partRequest{device: device, id: id, part: p, mustExist: mustExist}
	q.key.StripeSession, q.key.StripeCounter, q.key.Shard = uint64(id.Session), id.Counter, uint32(p.shard)
	q.req.Device, q.req.Key, q.req.Off, q.req.Len = uint32(device), &q.key, p.off, uint32(len(p.buf))
	q.req.Ticket = wire.TicketToPB(p.ticket)
	q.call = wire.SerialCall{Pool: c.cfg.Pool, Addr: addr, Op: wire.OpGetShard, Req: &q.req, Resp: &q.reply, Into: p.buf}
	return q, nil
}

// fetchFrom reads a part from a device.
func (c *Client) fetchFrom(attempt context.Context, device cfs.DeviceID, id cfs.StripeID, p *part, mustExist bool) error {
	q, err := c.newPartRequest(device, id, p, mustExist)
	if err != nil {
		return err
	}
	return c.complete(attempt, q)
}

// complete sends q unless it has been started, waits for the reply and verifies each block's
// CRC32C. It reports a corrupt or missing shard to the device's node.
func (c *Client) complete(attempt context.Context, q *partRequest) error {
	const op = "read shard"
	n, err := q.call.Wait(attempt)
	device, id, p, crcs := q.device, q.id, q.part, q.reply.Crcs
	switch {
	case errors.Is(err, cfs.NotFound):
		if q.mustExist {
			c.report(device, id, p)
		}
		return cfs.E(op, cfs.NotFound, ErrShardMissing)
	case errors.Is(err, cfs.Corrupt):
		c.report(device, id, p)
		return err
	case err != nil:
		if attempt.Err() == nil {
			c.noteFailure(device, err)
		}
		return err
	case n != len(p.buf) || len(crcs) != crcBytesFor(n):
		return cfs.Errorf(op, cfs.BadRequest, "requested %d bytes, received %d with %d bytes of checksums", len(p.buf), n, len(crcs))
	}
	first := p.off / cfs.BlockSize
	if bad := ec.CheckBlockCRCs(crcs, id, uint8(p.shard), first, p.buf); bad >= 0 {
		block := first + uint32(bad)
		c.stats.CRCFailures.Add(1)
		c.log.Warn("shard is corrupt", "device", device, "stripe", id, "shard", p.shard, "block", block)
		c.report(device, id, p)
		return cfs.Errorf(op, cfs.Corrupt, "checksum mismatch in stripe %v, shard %d, block %d on device %v", id, p.shard, block, device)
	}
	c.stats.ShardsFetched.Add(1)
	c.stats.BytesFetched.Add(uint64(n))
	return nil
}

// reconstruct computes a part whose fetch failed with cause from K other shards. If fewer respond,
// it retries for as long as enough may return, and then for ReadTimeout. That includes devices that
// are marked down, because a node may be unreachable only for the leader. If a new map shows that
// too many devices have failed or are out, it fails at once.
func (c *Client) reconstruct(ctx context.Context, rd *shardRead, cause error, confirmed bool) error {
	began := time.Now()
	deadline := began.Add(c.ReadTimeout)
	backoff, mapIsNew := minBackoff, false
	if rd.stripe == nil {
		newStripeRead(ctx, c, nil).add(rd)
	}
	for opts := (gatherOptions{confirmed: confirmed}); ; {
		err := c.tryReconstruct(rd, rd.part.buf, opts)
		outlook := recoverable
		if err != nil {
			outlook = rd.stripe.outlook(rd)
		}
		switch {
		case err == nil:
			c.stats.ShardsReconstructed.Add(1)
			return nil
		case errors.Is(err, ErrShardMissing) && !confirmed:
			return err
		case ctx.Err() != nil:
			return ctxsync.Error(ctx, "read")
		case c.ctx.Err() != nil:
			return cfs.E("read", cfs.Closed, err)
		case outlook == lost && mapIsNew:
			return cfs.Errorf("read", cfs.IO, `the data is lost, and "cfs admin lost" lists its files: %v`, errors.Join(cause, err))
		case !rd.cacheFill && outlook == recoverable:
			deadline = time.Now().Add(c.ReadTimeout)
			c.noteStall(began, err)
		case rd.cacheFill || time.Now().After(deadline):
			return cfs.E("read", cfs.IO, errors.Join(cause, err))
		}
		ctxtime.Sleep(ctx, backoff)
		backoff = min(2*backoff, maxBackoff)
		// Time without a leader does not count: reads then block like every other operation.
		start := time.Now()
		mapIsNew = c.maps.Refresh(ctx) == nil // The retry goes ahead either way.
		deadline = deadline.Add(time.Since(start))
		if g := c.maps.Current().groups[rd.extent.PG]; g != nil {
			rd.group = g
		}
		opts.anyDevice = true
		if cause = c.fetch(ctx, rd.group, rd.extent.Stripe, &rd.part, opts); cause == nil {
			return nil
		}
		rd.finish(partFailed, cause)
	}
}

// tryReconstruct makes one attempt to compute the blocks of rd into dst.
func (c *Client) tryReconstruct(rd *shardRead, dst []byte, opts gatherOptions) error {
	geo := rd.group.Geometry
	codec, err := c.codecs.For(geo)
	if err != nil {
		return err
	}
	shards := make([][]byte, geo.Total())
	if err := rd.stripe.gather(rd, shards, opts); err != nil {
		return err
	}
	want := make([]bool, geo.Total())
	want[rd.r.Shard] = true
	shards[rd.r.Shard] = dst[:0]
	return codec.Reconstruct(shards, want)
}
