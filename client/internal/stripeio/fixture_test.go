package stripeio

import (
	"bytes"
	"context"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/wire"
	"github.com/claudefs/claudefs/wire/wirepb"
)

const stripeSize = 4 << 20

// fixture is a Client and an in-memory storage server with one 4+2 group that holds one stripe.
type fixture struct {
	*Client
	data   []byte
	extent cfs.Extent
	nextID uint64

	mu      sync.Mutex
	shards  map[uint64]map[uint32]storedShard // by stripe counter and shard
	blocked map[uint32]chan struct{}          // fetches of the shard wait until the channel is closed
	fetches map[uint32]int

	gets atomic.Int32 // requests
	old  atomic.Bool  // it ignores further ranges of a get
}

type storedShard struct{ data, crcs []byte }

func device(shard int) cfs.DeviceID { return cfs.MakeDeviceID(cfs.NodeID(shard+1), 0) }

func newFixture(t *testing.T, cfg Config) *fixture {
	t.Helper()
	return newFixtureOf(t, cfg, cfs.Geo4p2, stripeSize)
}

// newFixtureOf is newFixture with another geometry and size of the stripe.
func newFixtureOf(t *testing.T, cfg Config, g cfs.Geometry, stripeSize int) *fixture {
	t.Helper()
	f := &fixture{shards: map[uint64]map[uint32]storedShard{}, blocked: map[uint32]chan struct{}{}, fetches: map[uint32]int{}}
	ln, err := wire.Listen("127.0.0.1:0")
	must(t, err)
	srv := wire.NewServer(wire.ServerConfig{Handler: f})
	go srv.Serve(ln)
	t.Cleanup(func() { srv.Close() })
	m := &cfs.Map{Groups: []cfs.PG{{ID: 1, Epoch: 1, Geometry: g, Writable: true}}}
	if cfg.FetchKeys != nil {
		m.Groups[0].Key = 1
	}
	for i := range g.Total() {
		m.Nodes = append(m.Nodes, cfs.Node{ID: device(i).Node(), Addr: ln.Addr().String(), State: cfs.StateUp})
		m.Devices = append(m.Devices, cfs.Device{ID: device(i), State: cfs.StateUp})
		m.Groups[0].Slots = append(m.Groups[0].Slots, cfs.Slot{Device: device(i)})
	}
	cfg.Maps = &MapCache{Fetch: func(context.Context) (*cfs.Map, error) { return m, nil }}
	must(t, cfg.Maps.Refresh(t.Context()))
	cfg.Pool = wire.NewPool(wire.DialConfig{}, 1)
	t.Cleanup(func() { cfg.Pool.Close() })
	f.Client = New(t.Context(), cfg)
	t.Cleanup(func() {
		f.Close()
		if f.buffers.InUse() != 0 {
			t.Errorf("%d bytes of buffers were never freed", f.buffers.InUse())
		}
	})
	f.SetHedgeDelay(time.Hour)
	buf := make([]byte, stripeSize)
	rand.NewChaCha8([32]byte{}).Read(buf)
	f.data = bytes.Clone(buf[:stripeSize])
	f.extent, _, err = f.Put(t.Context(), f, buf, stripeSize)
	must(t, err)
	return f
}

func (f *fixture) NextStripeID() cfs.StripeID {
	f.nextID++
	return cfs.StripeID{Session: 1, Counter: f.nextID}
}

func (f *fixture) AbandonStripeID(cfs.StripeID) {}

func (f *fixture) Serve(ctx context.Context, r *wire.Request) (wire.Response, error) {
	switch r.Op {
	case wire.OpPutShard:
		var m wirepb.PutShard
		if err := r.Decode(&m); err != nil {
			return wire.Response{}, err
		}
		f.mu.Lock()
		defer f.mu.Unlock()
		if f.shards[m.Key.StripeCounter] == nil {
			f.shards[m.Key.StripeCounter] = map[uint32]storedShard{}
		}
		f.shards[m.Key.StripeCounter][m.Key.Shard] = storedShard{bytes.Clone(r.Payload.Bytes()), m.Crcs}
	case wire.OpGetShard:
		var m wirepb.GetShard
		if err := r.Decode(&m); err != nil {
			return wire.Response{}, err
		}
		return f.get(ctx, &m)
	}
	return wire.Response{}, nil
}

func (f *fixture) get(ctx context.Context, m *wirepb.GetShard) (wire.Response, error) {
	if f.gets.Add(1); f.old.Load() || len(m.More) == 0 {
		return f.getShard(ctx, m)
	}
	ranges, reply := []*wirepb.GetShard{m}, &wirepb.GetShardReply{}
	for _, r := range m.More {
		ranges = append(ranges, &wirepb.GetShard{Key: &wirepb.ShardKey{StripeCounter: r.StripeCounter, Shard: r.Shard}, Off: r.Off, Len: r.Len})
	}
	var payload [][]byte
	for i, r := range ranges {
		if resp, err := f.getShard(ctx, r); err == nil {
			reply.Served |= 1 << i
			reply.Crcs, payload = append(reply.Crcs, resp.Body.(*wirepb.GetShardReply).Crcs...), append(payload, resp.Payload...)
		}
	}
	return wire.Response{Body: reply, Payload: payload}, nil
}

func (f *fixture) getShard(ctx context.Context, m *wirepb.GetShard) (wire.Response, error) {
	f.mu.Lock()
	s, ok := f.shards[m.Key.StripeCounter][m.Key.Shard]
	blocked := f.blocked[m.Key.Shard]
	f.fetches[m.Key.Shard]++
	f.mu.Unlock()
	if blocked != nil {
		select {
		case <-blocked:
		case <-ctx.Done():
			return wire.Response{}, cfs.Canceled
		}
	}
	if !ok {
		return wire.Response{}, cfs.NotFound
	}
	crcs := s.crcs[4*m.Off/cfs.BlockSize : 4*(m.Off+m.Len)/cfs.BlockSize]
	return wire.Response{Body: &wirepb.GetShardReply{Crcs: crcs}, Payload: [][]byte{s.data[m.Off : m.Off+m.Len]}}, nil
}

// block delays fetches of the shards until unblock is called or the test ends.
func (f *fixture) block(t *testing.T, shards ...uint32) (unblock func()) {
	f.mu.Lock()
	defer f.mu.Unlock()
	ch := make(chan struct{})
	for _, i := range shards {
		f.blocked[i] = ch
	}
	unblock = sync.OnceFunc(func() { close(ch) })
	t.Cleanup(unblock)
	return unblock
}

func (f *fixture) remove(shards ...uint32) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, i := range shards {
		for _, stripe := range f.shards {
			delete(stripe, i)
		}
	}
}

func (f *fixture) fetchesOf(shard uint32) int {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.fetches[shard]
}

// verify reads the first n bytes of the stripe and checks them.
func (f *fixture) verify(t *testing.T, n int) {
	t.Helper()
	p := make([]byte, n)
	if err := f.Read(t.Context(), []cfs.Extent{f.extent}, 0, p, false); err != nil || !bytes.Equal(p, f.data[:n]) {
		t.Errorf("Read of %d bytes returned wrong data or an error: %v", n, err)
	}
}

// blockRead returns a read of the first block of a shard.
func (f *fixture) blockRead(shard int) shardRead {
	rd := shardRead{extent: &f.extent, group: f.maps.Current().Group(1), dst: make([]byte, cfs.BlockSize)}
	rd.r.Shard, rd.r.Len = shard, cfs.BlockSize
	f.allocPart(&rd)
	return rd
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
