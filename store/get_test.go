package store_test

import (
	"bytes"
	"slices"
	"testing"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/ec"
	"github.com/claudefs/claudefs/internal/testkit"
	"github.com/claudefs/claudefs/wire"
	"github.com/claudefs/claudefs/wire/wirepb"
)

func TestVectoredGet(t *testing.T) {
	const size, block = 64 << 10, cfs.BlockSize
	r, st := newRig(t), cfs.StripeID{Session: 1, Counter: 1}
	for shard, dev := range r.devices {
		r.must(r.put(dev, st, uint8(shard), 5, content(st, uint8(shard), size)))
	}
	more := func(shard uint32, counter uint64, off, n uint32) *wirepb.ShardRange {
		return &wirepb.ShardRange{Device: uint32(r.devices[shard]), StripeSession: 1, StripeCounter: counter, Shard: shard, Off: off, Len: n}
	}
	// The further ranges are missing, present, and past the end.
	req := &wirepb.GetShard{Device: uint32(r.devices[0]), Key: key(st, 0), Off: block, Len: block, More: []*wirepb.ShardRange{
		more(0, 2, 0, block), more(1, 1, 0, 2*block), more(1, 1, size, block),
	}}
	first, second := content(st, 0, size)[block:2*block], content(st, 1, size)[:2*block]
	crcs := ec.BlockCRCs(ec.BlockCRCs(nil, st, 0, 1, first), st, 1, 0, second)

	for _, serial := range []bool{false, true} {
		r.stop() // The checksums are no longer cached.
		r.start()
		pool := wire.NewPool(wire.DialConfig{Hello: wire.Identity{ClusterID: "t"}}, 1)
		defer pool.Close()
		_, err := pool.Conn(t.Context(), r.addr)
		r.must(err)
		for range 2 {
			var reply wirepb.GetShardReply
			call := wire.SerialCall{Pool: pool, Addr: r.addr, Op: wire.OpGetShard, Req: req, Resp: &reply, Into: make([]byte, wire.GetBytes(req))}
			testkit.Eventually(t, "the pool has a serial connection", func() bool {
				if serial {
					call.Start(t.Context())
				}
				return !serial || call.Socket() >= 0
			})
			n, err := call.Wait(t.Context())
			if err != nil || reply.Served != 0b101 || !bytes.Equal(call.Into[:n], slices.Concat(first, second)) || !bytes.Equal(reply.Crcs, crcs) {
				t.Errorf("serial %v: ranges %b of %d bytes are served, or they differ: %v", serial, reply.Served, n, err)
			}
		}
		r.checkArena()
	}

	for name, ranges := range map[string][]*wirepb.ShardRange{
		"too many":  slices.Repeat([]*wirepb.ShardRange{more(0, 1, 0, block)}, wire.MaxVectorRanges),
		"too large": {more(0, 1, 0, wire.MaxVectorBytes)},
		"unaligned": {more(0, 1, 1, block)},
		"no key":    {{Len: block}},
	} {
		req.More = ranges
		if _, err := r.call(wire.OpGetShard, req, nil, nil, nil); cfs.KindOf(err) != cfs.BadRequest {
			t.Errorf("%s: %v", name, err)
		}
	}
}
