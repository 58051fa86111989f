package store_test

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/ec"
	"github.com/claudefs/claudefs/internal/hostfs"
	"github.com/claudefs/claudefs/internal/sim/simfs"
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

// listCopies returns the paths of the two copies of the list of uncommitted writes.
func listCopies(f *guardFixture, dir string) []string {
	paths, _ := filepath.Glob(dir + "/*.uncommitted.[01]")
	if len(paths) != 2 {
		f.t.Fatalf("the list has the copies %q", paths)
	}
	return paths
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
		for _, path := range listCopies(f, dir) {
			if b, err := os.ReadFile(path); err != nil || binary.LittleEndian.Uint32(b) != 0 {
				t.Errorf("%s is not empty (%v)", path, err)
			}
		}
	})
	runInBubble(t, "the metadata disk was full", func(t *testing.T) {
		const dir = "/metadata"
		f, disk := newGuardFixture(t, 0), simfs.New(dir, 1<<30)
		defer hostfs.Mount(dir, disk)()
		f.table.floors[1] = 0
		f.serve(dir+"/scrub", func(put func(cfs.StripeID)) {
			synctest.Wait()
			disk.Fill(0)
			for i := range shards {
				put(guardStripe(i))
			}
		})
		f.serve(dir+"/scrub", func(func(cfs.StripeID)) { f.reclaim(shards, 0) })
	})
	for damaged := range 2 {
		runInBubble(t, fmt.Sprint("a crash has torn copy ", damaged), func(t *testing.T) {
			f, dir := start(t)
			f.must(os.WriteFile(listCopies(f, dir)[damaged], []byte("\x04\x00\x00\x00torn"), 0o600))
			f.serve(dir, func(func(cfs.StripeID)) { f.reclaim(shards, 0) })
		})
	}
	runInBubble(t, "release 0.6.0 has stored the list", func(t *testing.T) {
		f, dir := start(t)
		copies := listCopies(f, dir)
		b, err := os.ReadFile(copies[0])
		f.must(err)
		old := strings.TrimSuffix(copies[0], ".0")
		f.must(errors.Join(os.WriteFile(old, b[4:][:binary.LittleEndian.Uint32(b)], 0o600), os.Remove(copies[0]), os.Remove(copies[1])))
		for range 2 {
			f.serve(dir, func(func(cfs.StripeID)) { f.reclaim(shards, 0) })
		}
		if _, err := os.Stat(old); !errors.Is(err, os.ErrNotExist) {
			t.Errorf("the old file remains (%v)", err)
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
