package store

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/ec"
	"github.com/claudefs/claudefs/iopath"
	"github.com/claudefs/claudefs/nvme"
	"github.com/claudefs/claudefs/wire"
	"github.com/claudefs/claudefs/wire/wirepb"
)

const (
	// DefaultRepairStripes is the default of Config.RepairStripes.
	DefaultRepairStripes = 8
	// DefaultDeviceRepairStripes is the default of Config.DeviceRepairStripes.
	DefaultDeviceRepairStripes = 4
	// maxSources bounds the shards that one is made from: the K of the widest geometry.
	maxSources = 4
	// RepairStripeBytes is the arena memory of a stripe in repair: its sources and the new shard.
	RepairStripeBytes = (maxSources + 1) * (cfs.MaxShardSize + iopath.Headroom)
	// MendArenaBytes is the most arena memory that Mend holds with DefaultRepairStripes.
	MendArenaBytes = DefaultRepairStripes * RepairStripeBytes
	// fetchTimeout is how long a read from another node may make no progress.
	fetchTimeout = 5 * time.Second
	// reportTimeout bounds telling another node of a damaged shard.
	reportTimeout = time.Second
)

// errBadShard marks a read that failed because of one shard on a working device. Other stripes of
// the group are not affected.
var errBadShard = errors.New("bad shard")

// acquire waits until the device and the node may repair one more stripe. release ends that turn.
func (s *Store) acquire(ctx context.Context, d *device, u urgency) error {
	if !d.stripes.acquire(ctx, u) {
		return contextError("mend", ctx)
	}
	if !s.stripes.acquire(ctx, u) {
		d.stripes.release()
		return contextError("mend", ctx)
	}
	return nil
}

func (s *Store) release(d *device) {
	s.stripes.release()
	d.stripes.release()
}

// contextError is the end of ctx as an Error.
func contextError(op string, ctx context.Context) error {
	return cfs.E(op, cfs.ContextKind(ctx.Err()), context.Cause(ctx))
}

// wanted is a shard that is to be made.
type wanted struct {
	lay  *layout
	pg   *cfs.PG
	key  nvme.Key
	size uint32 // bytes of each shard of the stripe
}

// restore makes a shard's bytes in buf, which has room for them, and returns their checksums: the bytes
// that the device which the shard's slot replaces has, or what any K other shards give. A shard whose
// checksums are wrong is taken from elsewhere. The caller has the stripe's turn.
func (s *Store) restore(ctx context.Context, w *wanted, buf *iopath.Buf) ([]byte, error) {
	slot := &w.pg.Slots[w.key.Shard]
	copyable := slot.Filling && slot.Source != 0
	if copyable && w.lay.reach(slot.Source) <= suspectReach {
		if crcs, err := s.fetch(ctx, w, slot.Source, w.key, buf); err == nil {
			return crcs, nil
		}
	}
	crcs, err := s.reconstruct(ctx, w, buf)
	if err != nil && copyable && w.lay.reach(slot.Source) > suspectReach && ctx.Err() == nil {
		if crcs, last := s.fetch(ctx, w, slot.Source, w.key, buf); last == nil {
			return crcs, nil
		}
	}
	return crcs, err
}

// reconstruct computes a shard from K others.
func (s *Store) reconstruct(ctx context.Context, w *wanted, buf *iopath.Buf) ([]byte, error) {
	codec, err := s.codecs.For(w.pg.Geometry)
	if err != nil {
		return nil, err
	}
	shards := make([][]byte, w.pg.Geometry.Total())
	bufs, err := s.gather(ctx, w, shards)
	defer func() {
		for _, b := range bufs {
			b.Release()
		}
	}()
	if err != nil {
		return nil, err
	}
	want := make([]bool, len(shards))
	want[w.key.Shard] = true
	shards[w.key.Shard] = buf.Bytes()[:0:w.size]
	if err := codec.Reconstruct(shards, want); err != nil {
		return nil, err
	}
	return ec.BlockCRCs(nil, w.key.Stripe, w.key.Shard, 0, shards[w.key.Shard]), nil
}

// gather reads K other shards of a stripe: K at a time, and for each that fails the next best.
// The memory is the caller's to release, after an error too.
func (s *Store) gather(ctx context.Context, w *wanted, shards [][]byte) ([]*iopath.Buf, error) {
	from := w.lay.sources(w.pg, int(w.key.Shard), s.cfg.Node)
	k := int(w.pg.Geometry.K)
	bufs := make([]*iopath.Buf, 0, k)
	for range k {
		b, err := s.cfg.Arena.Get(ctx, int(w.size))
		if err != nil {
			return bufs, err
		}
		bufs = append(bufs, b)
	}
	var next, got atomic.Int32
	var group sync.WaitGroup
	var mu sync.Mutex
	var first error // to fail, unless a later one found a bad shard
	for _, b := range bufs {
		group.Go(func() {
			for {
				i := int(next.Add(1)) - 1
				if i >= len(from) || ctx.Err() != nil {
					return
				}
				err := s.fetchShard(ctx, w, from[i], b)
				if err == nil {
					shards[from[i]] = b.Bytes()[:w.size]
					got.Add(1)
					return
				}
				mu.Lock()
				if first == nil || errors.Is(err, errBadShard) {
					first = err
				}
				mu.Unlock()
			}
		})
	}
	group.Wait()
	switch {
	case ctx.Err() != nil:
		return bufs, contextError("read stripe "+w.key.Stripe.String(), ctx)
	case int(got.Load()) < k:
		return bufs, cfs.Errorf("read stripe "+w.key.Stripe.String(), cfs.Unavailable, "only %d of %d required shards are readable: %w", got.Load(), k, first)
	}
	return bufs, nil
}

// fetchShard reads a shard from wherever it is.
func (s *Store) fetchShard(ctx context.Context, w *wanted, shard int, buf *iopath.Buf) (err error) {
	key := nvme.Key{Stripe: w.key.Stripe, Shard: uint8(shard)}
	for _, id := range w.lay.holders(&w.pg.Slots[shard]) {
		if _, err = s.fetch(ctx, w, id, key, buf); err == nil {
			return nil
		}
	}
	return err
}

// fetch reads a whole shard from a device, of this node or another, and returns its checksums, which its
// bytes fit. The device's node is told when they do not.
func (s *Store) fetch(ctx context.Context, w *wanted, id cfs.DeviceID, key nvme.Key, buf *iopath.Buf) ([]byte, error) {
	crcs, err := s.read(ctx, w, id, key, buf)
	if err == nil {
		bad := ec.CheckBlockCRCs(crcs, key.Stripe, key.Shard, 0, buf.Bytes()[:w.size])
		if bad < 0 {
			return crcs, nil
		}
		err = cfs.Errorf("read shard "+key.String()+" from "+id.String(), cfs.Corrupt, "checksum mismatch in block %d", bad)
	}
	// A target that is being filled is expected to lack shards, and a failed device to lack all.
	kind, slot := cfs.KindOf(err), &w.pg.Slots[key.Shard]
	lacks := kind == cfs.IO || kind == cfs.NotFound && !slot.Filling
	if kind != cfs.Corrupt && !(lacks && w.lay.reach(id) <= suspectReach) {
		return nil, err
	}
	s.reportTo(ctx, w, id, key)
	return nil, cfs.Errorf("", kind, "%w: %w", errBadShard, err)
}

func (s *Store) read(ctx context.Context, w *wanted, id cfs.DeviceID, key nvme.Key, buf *iopath.Buf) ([]byte, error) {
	op := "read shard " + key.String() + " from " + id.String()
	if d := s.find(id); d != nil {
		return d.log.Get(ctx, key, 0, w.size, buf)
	}
	if id.Node() == s.cfg.Node {
		return nil, s.noDevice(op, id)
	}
	node := w.lay.nodes[id.Node()]
	if node == nil || s.cfg.Pool == nil {
		return nil, cfs.Errorf(op, cfs.NotFound, "no such device")
	}
	ctx = wire.WithStallTimeout(ctx, fetchTimeout)
	req := &wirepb.GetShard{Device: uint32(id), Key: keyToPB(key), Len: w.size}
	var reply wirepb.GetShardReply
	n, err := s.cfg.Pool.Call(ctx, node.Addr, wire.OpGetShard, req, nil, &reply, buf.Bytes()[:w.size])
	if err != nil {
		return nil, cfs.E(op, cfs.KindOf(err), err)
	}
	if n != int(w.size) {
		return nil, cfs.Errorf(op, cfs.Corrupt, "got %d bytes, want %d", n, w.size)
	}
	return reply.Crcs, nil
}

// reportTo tells a device's node that a shard is damaged. It is a favour: what comes of it is not waited for.
func (s *Store) reportTo(ctx context.Context, w *wanted, id cfs.DeviceID, key nvme.Key) {
	if d := s.find(id); d != nil {
		d.repairs.push(repair{key: key, pg: w.pg.ID})
		return
	}
	node := w.lay.nodes[id.Node()]
	if node == nil || s.cfg.Pool == nil {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, reportTimeout)
	defer cancel()
	req := &wirepb.ReportShard{Device: uint32(id), Key: keyToPB(key)}
	if _, err := s.cfg.Pool.Call(ctx, node.Addr, wire.OpReportShard, req, nil, &wirepb.Empty{}, nil); err != nil {
		s.cfg.Logger.Debug("cannot report a damaged shard", "key", key.String(), "device", id.String(), "err", err)
	}
}

// query asks the namespace; an answer that is a refusal is an error.
func (s *Store) query(ctx context.Context, q *cfs.Query) (*cfs.Answer, error) {
	ans, err := s.cfg.Ask(ctx, q)
	if err == nil && ans.Kind != cfs.KindOK {
		err = cfs.E("query metadata", ans.Kind, nil)
	}
	return ans, err
}
