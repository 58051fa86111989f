package store

import (
	"context"
	"strconv"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/optrace"
	"github.com/claudefs/claudefs/iopath"
	"github.com/claudefs/claudefs/nvme"
	"github.com/claudefs/claudefs/wire"
	"github.com/claudefs/claudefs/wire/wirepb"
)

const (
	// maxShards bounds the shards of a stripe: the widest geometry, 4+2.
	maxShards = 6
	// maxDeleteKeys bounds the keys of one delete request.
	maxDeleteKeys = 8192
	// maxListShards bounds the entries of one answer to a listing.
	maxListShards = 4096
	// crcBytes is the length of one block's checksum.
	crcBytes = 4
)

// Serve answers one shard request: OpPutShard, OpGetShard, OpDeleteShards,
// OpListShards or OpReportShard. Errors are *cfs.Error; a malformed request is BadRequest.
func (s *Store) Serve(ctx context.Context, r *wire.Request) (wire.Response, error) {
	began := time.Now()
	var (
		resp  wire.Response
		bytes int
		err   error
	)
	kind := opPut
	switch r.Op {
	case wire.OpPutShard:
		bytes, err = s.put(ctx, r)
	case wire.OpGetShard:
		kind = opGet
		resp, bytes, err = s.get(ctx, r)
	case wire.OpDeleteShards:
		kind = opDelete
		err = s.deleteShards(ctx, r)
	case wire.OpListShards:
		kind = opList
		resp, err = s.list(r)
	case wire.OpReportShard:
		kind = opReport
		err = s.reported(r)
	default:
		return wire.Response{}, cfs.Errorf("serve", cfs.BadRequest, "%v is not a shard operation", r.Op)
	}
	s.cfg.Metrics.observe(kind, time.Since(began), bytes, err)
	if k := cfs.KindOf(err); k == cfs.IO || k == cfs.Corrupt {
		s.cfg.Logger.Error("shard request failed", "op", kind.String(), "err", err, "trace", optrace.FormatID(r.TraceID))
	}
	return resp, err
}

// put makes the payload durable on a device; it returns the payload's bytes.
func (s *Store) put(ctx context.Context, r *wire.Request) (int, error) {
	var req wirepb.PutShard
	if err := r.Decode(&req); err != nil {
		return 0, err
	}
	key, err := keyFromPB(req.Key)
	if err != nil {
		return 0, err
	}
	// The payload came from Alloc, so it is an arena buffer; anything else is a frame without one.
	buf, _ := r.Payload.(*iopath.Buf)
	if buf == nil {
		return 0, cfs.Errorf("put", cfs.BadRequest, "missing payload")
	}
	n := len(buf.Bytes())
	if n == 0 || n%cfs.BlockSize != 0 || n > cfs.MaxShardSize || len(req.Crcs) != n/cfs.BlockSize*crcBytes {
		return 0, cfs.Errorf("put", cfs.BadRequest, "a payload of %d bytes does not match %d bytes of checksums", n, len(req.Crcs))
	}
	d, err := s.device("put shard ", req.Device, key)
	if err != nil {
		return 0, err
	}
	if err := s.checkEpoch(ctx, cfs.PGID(req.Pg), cfs.Epoch(req.Epoch)); err != nil {
		return 0, err
	}
	if store, err := s.authorizePut(ctx, r.Peer, key.Stripe); err != nil || !store {
		return 0, err
	}
	if err := d.enter(ctx, "put", 0); err != nil {
		return 0, err
	}
	defer d.leave(0)
	rec := nvme.Record{Key: key, PG: cfs.PGID(req.Pg), Epoch: cfs.Epoch(req.Epoch), Len: uint32(n)}
	d.held.add(slotOf(&rec))
	d.uncommitted.add(&rec)
	defer optrace.From(ctx).Since(optrace.Device, time.Now())
	if err = d.log.Put(ctx, rec, req.Crcs, buf); cfs.KindOf(err) == cfs.NoSpace {
		s.noteFull(cfs.DeviceID(req.Device))
	}
	return n, err
}

// checkEpoch refuses an epoch that has passed.
func (s *Store) checkEpoch(ctx context.Context, id cfs.PGID, epoch cfs.Epoch) error {
	pg := s.layout().groups[id]
	if pg == nil && s.cfg.AwaitGroup != nil {
		s.cfg.AwaitGroup(ctx, id)
		pg = s.layout().groups[id]
	}
	switch {
	case pg == nil:
		return cfs.Errorf("put", cfs.Unavailable, "node %d does not know placement group %d yet", s.cfg.Node, id)
	case epoch < pg.Epoch:
		return cfs.Errorf("put", cfs.StaleEpoch, "placement group %d is at epoch %d, but the request has epoch %d", id, pg.Epoch, epoch)
	}
	return nil
}

// deleteShards forgets shards; those that are not there are no error.
func (s *Store) deleteShards(ctx context.Context, r *wire.Request) error {
	var req wirepb.DeleteShards
	if err := r.Decode(&req); err != nil {
		return err
	}
	if len(req.Keys) > maxDeleteKeys {
		return cfs.Errorf("delete", cfs.BadRequest, "too many keys: %d (limit %d)", len(req.Keys), maxDeleteKeys)
	}
	keys := make([]nvme.Key, len(req.Keys))
	for i, k := range req.Keys {
		key, err := keyFromPB(k)
		if err != nil {
			return err
		}
		keys[i] = key
	}
	d, err := s.device("delete", req.Device, nvme.Key{})
	if err != nil {
		return err
	}
	if keys, err = s.authorizeDelete(ctx, r.Peer, d, keys); err != nil {
		return err
	}
	s.cfg.Metrics.deleted.Add(float64(d.log.Delete(keys)))
	return nil
}

// list answers what a device holds, in the order of keys.
func (s *Store) list(r *wire.Request) (wire.Response, error) {
	var req wirepb.ListShards
	if err := r.Decode(&req); err != nil {
		return wire.Response{}, err
	}
	var after *nvme.Key
	if req.After != nil {
		key, err := keyFromPB(req.After)
		if err != nil {
			return wire.Response{}, err
		}
		after = &key
	}
	d, err := s.device("list", req.Device, nvme.Key{})
	if err != nil {
		return wire.Response{}, err
	}
	limit := int(min(req.Limit, maxListShards))
	if limit == 0 {
		limit = maxListShards
	}
	recs := d.log.List(after, limit+1)
	reply := &wirepb.ListShardsReply{More: len(recs) > limit}
	recs = recs[:min(limit, len(recs))]
	reply.Shards = make([]*wirepb.ShardInfo, len(recs))
	for i, rec := range recs {
		reply.Shards[i] = &wirepb.ShardInfo{Key: keyToPB(rec.Key), Pg: uint32(rec.PG), Epoch: uint32(rec.Epoch), Len: rec.Len}
	}
	return wire.Response{Body: reply}, nil
}

// device finds the log of a device; what and key say in the error for what it was wanted.
func (s *Store) device(what string, id uint32, key nvme.Key) (*device, error) {
	if d := s.find(cfs.DeviceID(id)); d != nil {
		return d, nil
	}
	if !key.Stripe.IsZero() {
		what += key.Stripe.String() + "/" + strconv.Itoa(int(key.Shard))
	}
	return nil, s.noDevice(what+" on "+cfs.DeviceID(id).String(), cfs.DeviceID(id))
}

// keyFromPB checks and converts a key from the wire.
func keyFromPB(k *wirepb.ShardKey) (nvme.Key, error) {
	if k == nil || k.StripeSession == 0 || k.Shard >= maxShards {
		return nvme.Key{}, cfs.Errorf("shard key", cfs.BadRequest, "invalid session %d or shard %d", k.GetStripeSession(), k.GetShard())
	}
	return nvme.Key{
		Stripe: cfs.StripeID{Session: cfs.SessionID(k.StripeSession), Counter: k.StripeCounter},
		Shard:  uint8(k.Shard),
	}, nil
}

func keyToPB(k nvme.Key) *wirepb.ShardKey {
	return &wirepb.ShardKey{StripeSession: uint64(k.Stripe.Session), StripeCounter: k.Stripe.Counter, Shard: uint32(k.Shard)}
}
