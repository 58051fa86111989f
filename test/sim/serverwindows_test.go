package sim

import (
	"context"
	"flag"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"github.com/claudefs/claudefs/admin"
	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/sim/simhost"
	"github.com/claudefs/claudefs/internal/testkit"
	"github.com/claudefs/claudefs/internal/testkit/testcluster"
	"github.com/claudefs/claudefs/node"
	"github.com/claudefs/claudefs/wire"
	"github.com/claudefs/claudefs/wire/wirepb"
)

var (
	stripesPerDrive = flag.Int("sim.stripes", 12, "stripes to rebuild for each drive")
	slowReaders     = flag.Int("sim.readers", 24, "number of slow readers")
)

// shardsOn counts the shards on the working devices of a server.
func (s *site) shardsOn(v *testcluster.Server) (n uint64) {
	s.awaitStatus(func(status *admin.Status) bool {
		for _, d := range status.Devices {
			if d.Node == v.Config.NodeID && d.Report != nil {
				n += d.Report.Records
			}
		}
		return true
	})
	return n
}

// rebuildRate replaces all drives of a server. It returns the shards rebuilt per operation time of
// a drive, from the first shard to three quarters of them.
func rebuildRate(t *testing.T, drives int, hardware node.Machine) (rate float64) {
	const operation = 200 * time.Millisecond // Polls and commits take little time beside it.
	p := threeServers()
	p.Sites, p.Hardware, p.OutAfter = []layout{{3, drives}}, hardware, 5*time.Second
	simulate(t, p, func(r *run) {
		s, data := r.sites[0], content(1, 0, 132<<10)
		for i := range *stripesPerDrive * max(drives, 4) {
			s.put(fmt.Sprint(i), data)
		}
		_, followers := s.leader()
		v := followers[0]
		lost := s.shardsOn(v)
		r.must(v.Stop())
		for i, path := range v.Config.Devices {
			v.Machine.RemoveDevice(path)
			v.Config.Devices[i] = v.MustAddDevice()
		}
		v.Start()
		_, err := v.Node(within(callTimeout))
		r.must(err)
		for _, v := range s.Servers {
			for _, path := range v.Config.Devices {
				defer v.Machine.Stall(path, operation)()
			}
		}
		var rebuilt, counted, steps uint64
		r.await("all shards are rebuilt", 1000*operation, func() bool {
			inRange := counted < lost*3/4
			if rebuilt = s.shardsOn(v); rebuilt > 0 && inRange {
				counted, steps = rebuilt, steps+1
			}
			return rebuilt >= lost
		})
		rate = float64(counted) / float64(steps)
		t.Logf("%d drives: %d of %d shards in %d operation times", drives, counted, lost, steps)
	})
	return rate
}

func TestRebuildScalesWithDrives(t *testing.T) {
	testkit.Bulk(t)
	hardware := node.Machine{MemoryBytes: 16 << 30, Cores: 32}
	if few, many := rebuildRate(t, 2, hardware), rebuildRate(t, 24, hardware); many < 6*few {
		t.Errorf("24 drives rebuild %.1f times as fast as 2, want at least 6", many/few)
	}
}

// readSlowly requests a shard on a new connection, more often than the server admits at once. It
// counts the replies until ctx ends.
func (s *site) readSlowly(ctx context.Context, m *simhost.Machine, replies *atomic.Int64) {
	const calls = 6
	v, pool := s.Servers[0], wire.NewPool(wire.DialConfig{Network: m.Network()}, 1)
	context.AfterFunc(ctx, func() { _ = pool.Close() })
	var list wirepb.ListShardsReply
	device := uint32(firstDevice(v))
	_, err := pool.Call(ctx, v.Config.Listen, wire.OpListShards, &wirepb.ListShards{Device: device}, nil, &list, nil)
	s.must(err)
	get, discard := &wirepb.GetShard{Device: device, Key: list.Shards[0].Key, Len: cfs.MaxShardSize}, make([]byte, cfs.MaxShardSize)
	for range calls {
		s.workers.Go(func() {
			if _, err := pool.Call(ctx, v.Config.Listen, wire.OpGetShard, get, nil, &wirepb.GetShardReply{}, discard); err == nil {
				replies.Add(1)
			} else if ctx.Err() == nil {
				s.violated("slow reader %s: %v", m.IP, err)
			}
		})
	}
}

func TestSlowReadersDoNotStarveOthers(t *testing.T) {
	testkit.Bulk(t)
	p := threeServers()
	p.Sites, p.Hardware = []layout{{1, 6}}, node.Machine{MemoryBytes: int64(*slowReaders) << 27, Cores: 2}
	p.MaxConnections = 256 + 8**slowReaders
	simulate(t, p, func(r *run) {
		s, data := r.sites[0], content(1, 0, 256<<10)
		s.put("large", content(2, 0, 4<<20))
		countFiles := func(prefix string) (n int) {
			for ctx := within(300 * time.Millisecond); ctx.Err() == nil; n++ {
				s.put(fmt.Sprint(prefix, n), data)
				s.steady[1].wantContent(fmt.Sprint(prefix, n), data)
			}
			return n
		}
		alone := countFiles("alone")

		ctx, stop := context.WithCancel(r.t.Context())
		defer r.workers.Wait()
		defer stop()
		replies := make([]atomic.Int64, *slowReaders)
		for i := range replies {
			m := r.world.NewMachine()
			r.world.Net.Narrow(m.IP, 1<<20)
			for range 4 { // connections
				s.readSlowly(ctx, m, &replies[i])
			}
		}
		time.Sleep(time.Second)
		beside := countFiles("beside")
		if t.Logf("%d files written and read alone, %d beside %d slow readers", alone, beside, len(replies)); beside < alone*3/4 {
			r.violated("the slow readers took more than a quarter of the others' rate")
		}
		for i := range replies {
			r.await("each slow reader has a reply", 10*time.Second, func() bool { return replies[i].Load() > 0 })
		}
	})
}
