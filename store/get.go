package store

import (
	"context"
	"sync"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/optrace"
	"github.com/claudefs/claudefs/iopath"
	"github.com/claudefs/claudefs/nvme"
	"github.com/claudefs/claudefs/wire"
	"github.com/claudefs/claudefs/wire/wirepb"
)

// maxGetBody bounds the body of a get, and with it the memory that decoding takes.
const maxGetBody = 16 << 10

// shardRange is one range of a get.
type shardRange struct {
	device   uint32
	key      nvme.Key
	off, len uint32
	ticket   []byte
}

// decodeGet appends the ranges of a get to ranges, and returns their total size.
func decodeGet(r *wire.Request, ranges []shardRange) (_ []shardRange, total int, err error) {
	if len(r.Body) > maxGetBody {
		return nil, 0, cfs.Errorf("get", cfs.BadRequest, "request of %d bytes exceeds the limit of %d", len(r.Body), maxGetBody)
	}
	var req wirepb.GetShard
	if err := r.Decode(&req); err != nil {
		return nil, 0, err
	}
	bytes := wire.GetBytes(&req)
	if len(req.More) >= wire.MaxVectorRanges || len(req.More) > 0 && bytes > wire.MaxVectorBytes {
		return nil, 0, cfs.Errorf("get", cfs.BadRequest, "%d ranges of %d bytes exceed the limits of %d ranges and %d bytes",
			1+len(req.More), bytes, wire.MaxVectorRanges, wire.MaxVectorBytes)
	}
	ranges, err = appendRange(ranges, req.Key, shardRange{device: req.Device, off: req.Off, len: req.Len, ticket: req.Ticket})
	var key wirepb.ShardKey
	for i := 0; i < len(req.More) && err == nil; i++ {
		m := req.More[i]
		key.StripeSession, key.StripeCounter, key.Shard = m.StripeSession, m.StripeCounter, m.Shard
		ranges, err = appendRange(ranges, &key, shardRange{device: m.Device, off: m.Off, len: m.Len, ticket: m.Ticket})
	}
	return ranges, int(bytes), err
}

// appendRange validates a range and its key.
func appendRange(ranges []shardRange, key *wirepb.ShardKey, g shardRange) (_ []shardRange, err error) {
	if g.key, err = keyFromPB(key); err != nil {
		return nil, err
	}
	if g.len == 0 || g.len > cfs.MaxShardSize || g.len%cfs.BlockSize != 0 || g.off > cfs.MaxShardSize || g.off%cfs.BlockSize != 0 {
		return nil, cfs.Errorf("get", cfs.BadRequest, "invalid range: %d bytes at offset %d must be whole blocks within a shard", g.len, g.off)
	}
	return append(ranges, g), nil
}

// get reads whole blocks. It also returns the size of the response's payload.
func (s *Store) get(ctx context.Context, r *wire.Request) (wire.Response, int, error) {
	var one [1]shardRange
	ranges, total, err := decodeGet(r, one[:0])
	if err != nil {
		return wire.Response{}, 0, err
	}
	if len(ranges) > 1 {
		return s.getVector(ctx, r, ranges, total)
	}
	d, err := s.deviceFor(ctx, r.Peer, &ranges[0])
	if err == nil {
		err = r.Room(ctx, total)
	}
	if err != nil {
		return wire.Response{}, 0, err
	}
	buf, crcs, err := s.readRange(ctx, d, &ranges[0])
	if err != nil {
		return wire.Response{}, 0, err
	}
	return wire.Response{Body: &wirepb.GetShardReply{Crcs: crcs}, Payload: [][]byte{buf.Bytes()}, Done: buf.Release}, total, nil
}

// getVector reads the ranges in parallel, and leaves out those that fail. It copies each range out
// of the arena, because requests that held one buffer and waited for another could deadlock.
func (s *Store) getVector(ctx context.Context, r *wire.Request, ranges []shardRange, total int) (wire.Response, int, error) {
	if err := r.Room(ctx, total); err != nil {
		return wire.Response{}, 0, err
	}
	results, rest := make([]struct{ data, crcs []byte }, len(ranges)), make([]byte, total)
	var wg sync.WaitGroup
	for i, g := range ranges {
		data := rest[:g.len]
		rest = rest[g.len:]
		wg.Go(func() {
			d, err := s.deviceFor(ctx, r.Peer, &g)
			if err != nil {
				return
			}
			if buf, crcs, err := s.readRange(ctx, d, &g); err == nil {
				copy(data, buf.Bytes())
				buf.Release()
				results[i].data, results[i].crcs = data, crcs
			}
		})
	}
	wg.Wait()
	var reply getReply
	for i, res := range results {
		if res.crcs != nil {
			reply.add(i, res.data, res.crcs)
		}
	}
	return wire.Response{Body: &reply.body, Payload: reply.payload}, reply.bytes, nil
}

// getReply collects the ranges that a get has read.
type getReply struct {
	body    wirepb.GetShardReply
	payload [][]byte
	bytes   int
}

// add appends range i.
func (r *getReply) add(i int, data, crcs []byte) {
	if r.body.Crcs == nil {
		r.body.Crcs = crcs[:len(crcs):len(crcs)] // They belong to the device's cache.
	} else {
		r.body.Crcs = append(r.body.Crcs, crcs...)
	}
	r.body.Served |= 1 << i
	r.payload, r.bytes = append(r.payload, data), r.bytes+len(data)
}

// deviceFor returns the device of a range if the peer may read it.
func (s *Store) deviceFor(ctx context.Context, p *wire.Peer, g *shardRange) (*device, error) {
	if err := s.authorizeRead(ctx, p, g.key.Stripe, g.ticket); err != nil {
		return nil, err
	}
	return s.device("get shard ", g.device, g.key)
}

// readRange reads a range into an arena buffer, which the caller releases.
func (s *Store) readRange(ctx context.Context, d *device, g *shardRange) (_ *iopath.Buf, crcs []byte, _ error) {
	if err := d.enter(ctx, "get", int(g.len)); err != nil {
		return nil, nil, err
	}
	defer d.leave(int(g.len))
	buf, err := s.cfg.Arena.Get(ctx, int(g.len))
	if err != nil {
		return nil, nil, err
	}
	began := time.Now()
	crcs, err = d.log.Get(ctx, g.key, g.off, g.len, buf)
	optrace.From(ctx).Since(optrace.Device, began)
	if err != nil {
		buf.Release()
		if k := cfs.KindOf(err); k == cfs.Corrupt || k == cfs.IO {
			s.suspect(d.id, g.key)
		}
		return nil, nil, err
	}
	return buf, crcs, nil
}
