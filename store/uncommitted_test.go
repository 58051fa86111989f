package store_test

import (
	"context"
	"os"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/ec"
	"github.com/claudefs/claudefs/store"
	"github.com/claudefs/claudefs/wire"
	"github.com/claudefs/claudefs/wire/wirepb"
)

// serve runs a new store with a data directory while use runs. put stores a shard as a client does.
// The lastPuts arrive when the background work has ended.
func (f *guardFixture) serve(dir string, use func(put func(cfs.StripeID)), lastPuts ...cfs.StripeID) {
	f.registry = prometheus.NewRegistry()
	f.store = store.New(store.Config{
		Node: 1, Devices: f.members[1].logs, Arena: f.members[1].arena, Ask: f.ask, Map: f.takeMap, ScrubDir: dir,
		Metrics: store.NewMetrics(f.registry),
	})
	hello := wire.Identity{ClusterID: "t", NodeID: 1}
	server := wire.NewServer(wire.ServerConfig{Hello: hello, Handler: f.store, Alloc: f.store.Alloc})
	ln, err := f.network.Listen("127.0.0.1:0")
	f.must(err)
	pool := wire.NewPool(wire.DialConfig{Network: f.network, Hello: hello}, 1)
	ctx, cancel := context.WithCancel(f.t.Context())
	var group sync.WaitGroup
	group.Go(func() { _ = server.Serve(ln) })
	group.Go(func() { f.store.Mend(ctx) })
	data := make([]byte, guardShardBytes)
	put := func(id cfs.StripeID) {
		req := &wirepb.PutShard{Device: uint32(dev(1, 0)), Pg: uint32(clusterPG), Epoch: 1, Key: key(id, 0), Crcs: ec.BlockCRCs(nil, id, 0, 0, data)}
		_, err := pool.Call(f.t.Context(), ln.Addr().String(), wire.OpPutShard, req, [][]byte{data}, &wirepb.Empty{}, nil)
		f.must(err)
	}
	use(put)
	cancel()
	synctest.Wait()
	for _, id := range lastPuts {
		put(id)
	}
	f.must(pool.Close())
	f.must(server.Close())
	group.Wait()
	f.store.SaveUncommitted()
}

func TestReclaimAfterRestartWithUncommittedShards(t *testing.T) {
	const shards = 20
	// start commits the even stripes of a session, and leaves the odd ones pending.
	start := func(t *testing.T) (f *guardFixture, dir string) {
		f, dir = newGuardFixture(t, 0), t.TempDir()
		f.table.floors[1] = 0
		f.serve(dir, func(put func(cfs.StripeID)) {
			for i := range shards {
				put(guardStripe(i))
				if i%2 == 0 {
					f.commit(clusterPG, guardStripe(i), guardShardBytes)
				}
			}
			time.Sleep(3 * time.Second)
		})
		return f, dir
	}
	runInBubble(t, "the writer has crashed", func(t *testing.T) {
		f, dir := start(t)
		f.serve(dir, func(func(cfs.StripeID)) {
			time.Sleep(3 * time.Second)
			f.reclaim(shards, 0)
		})
		delete(f.table.floors, 1)
		f.serve(dir, func(func(cfs.StripeID)) {
			f.reclaim(shards/2, 0)
			time.Sleep(30 * time.Second)
		})
		if left, err := os.ReadDir(dir); err != nil || len(left) > 0 {
			t.Errorf("the data directory has %v, %v", left, err)
		}
	})
	runInBubble(t, "puts have arrived during the stop", func(t *testing.T) {
		f, dir := newGuardFixture(t, 0), t.TempDir()
		f.table.floors[1] = 0
		var late []cfs.StripeID
		for i := range shards {
			late = append(late, guardStripe(i))
		}
		f.serve(dir, func(func(cfs.StripeID)) {}, late...)
		f.serve(dir, func(func(cfs.StripeID)) { f.reclaim(shards, 0) })
	})
	runInBubble(t, "the table lacks committed stripes", func(t *testing.T) {
		f, dir := start(t)
		delete(f.table.floors, 1)
		f.lose(shards)
		f.serve(dir, func(func(cfs.StripeID)) { f.reclaim(shards, shards/2) })
	})
	runInBubble(t, "the data directory is an old copy", func(t *testing.T) {
		f, dir := start(t)
		old := t.TempDir()
		f.must(os.CopyFS(old, os.DirFS(dir)))
		f.serve(dir, func(put func(cfs.StripeID)) {
			for i := range shards {
				put(guardStripe(shards + i))
			}
		})
		delete(f.table.floors, 1)
		f.serve(old, func(func(cfs.StripeID)) { f.reclaim(2*shards, shards) })
	})
}
