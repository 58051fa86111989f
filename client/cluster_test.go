package client_test

import (
	"context"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"google.golang.org/protobuf/proto"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client"
	"github.com/claudefs/claudefs/internal/masterkey"
	"github.com/claudefs/claudefs/internal/sim/simhost"
	"github.com/claudefs/claudefs/internal/testkit"
	"github.com/claudefs/claudefs/internal/testkit/testcluster"
	"github.com/claudefs/claudefs/node"
	"github.com/claudefs/claudefs/raftmeta/fsm"
	"github.com/claudefs/claudefs/wire"
	"github.com/claudefs/claudefs/wire/wirepb"
)

const (
	clusterID   = "test"
	deviceBytes = 128 << 20
)

// world is the simulation that the running test is in. It is nil outside a bubble, where clusters
// use real sockets and files.
var world *simhost.World

// inBubble runs a test with a simulated clock, network and disks. The test must not be parallel.
func inBubble(t *testing.T, test func(*testing.T)) {
	defer func() { world = nil }()
	simhost.Run(t, 1, func(t *testing.T, w *simhost.World) {
		world, w.DiskLatency = w, 0
		test(t)
	})
}

// runInBubble runs a subtest in its own bubble.
func runInBubble(t *testing.T, name string, test func(*testing.T)) {
	t.Run(name, func(t *testing.T) { inBubble(t, test) })
}

// runStep replaces t.Run inside a bubble, which allows no subtests. The step's cleanups run when
// the whole test ends.
func runStep(t *testing.T, name string, step func(*testing.T)) {
	t.Helper()
	t.Log("step:", name)
	step(t)
}

// topology is the hardware of a cluster. The first nodes are the voters.
type topology struct{ nodes, voters, devicesPerNode int }

// Each node and device costs CPU time, so a test uses the smallest topology that it can.
var (
	oneDevice   = topology{1, 1, 1} // stripes have no parity
	sixDevices  = topology{1, 1, 6} // stripes are 4+2
	threeNodes  = topology{3, 1, 2} // stripes are 4+2, or 2+2 while a node is down
	threeVoters = topology{3, 3, 1}
)

// cluster is the fixture of this package: real servers, whose clients' requests pass its hooks.
// The fixture's own requests bypass them, and take no simulated time.
type cluster struct {
	*testcluster.Cluster
	hooks
	t       testing.TB
	proxy   *testcluster.Proxy
	network wire.Network // of new clients
	pool    *wire.Pool
	leader  *wire.Leader
	peer    *client.Client // the session that apply uses
}

func newCluster(t testing.TB, top topology) *cluster { return startCluster(t, top, nil) }

func startCluster(t testing.TB, top topology, keys *masterkey.Ring) *cluster {
	t.Helper()
	cl := &cluster{t: t, Cluster: testcluster.New(t, testcluster.Options{
		World: world, Name: clusterID, Servers: top.voters, Devices: top.devicesPerNode, DeviceBytes: deviceBytes,
		Configure: func(cfg *node.Config) { cfg.NoTraces, cfg.RaftSegmentBytes, cfg.MasterKeys = true, 256<<10, keys },
	})}
	for range top.nodes - top.voters {
		_, err := cl.Join(t.Context())
		must(t, err)
	}
	var err error
	cl.proxy, err = cl.NewProxy(cl.intercept)
	must(t, err)
	cl.network = cl.proxy
	cl.pool = wire.NewPool(wire.DialConfig{Network: cl.proxy.Direct.Network()}, 1)
	t.Cleanup(func() { cl.pool.Close() })
	cl.leader = wire.NewLeader(wire.LeaderConfig{Pool: cl.pool, Servers: func() []string { return cl.Addrs }})
	cl.awaitDevices(top.nodes * top.devicesPerNode)
	cl.peer = connect(t, cl.proxy.Direct.ClientConfig(client.Config{}))
	return cl
}

// config returns the configuration of a new client.
func (cl *cluster) config(change ...func(*client.Config)) client.Config {
	cfg := cl.proxy.Direct.ClientConfig(client.Config{Name: cl.t.Name(), CacheTTL: time.Second, NoExclusiveLeases: true})
	cfg.Network, cfg.ClusterID = cl.network, ""
	for _, fn := range change {
		fn(&cfg)
	}
	return cfg
}

func exclusiveLeases(cfg *client.Config) { cfg.NoExclusiveLeases = false }
func writeBehind(cfg *client.Config)     { cfg.NoExclusiveLeases, cfg.WriteBehind = false, true }

// withoutHooks connects later clients straight to the servers, which saves two copies of all data.
func (cl *cluster) withoutHooks() *cluster {
	cl.network = cl.AdminHost.Network()
	return cl
}

// mount returns a client that takes no exclusive leases, unless a change allows them.
func (cl *cluster) mount(t testing.TB, change ...func(*client.Config)) *client.Client {
	t.Helper()
	return connect(t, cl.config(change...))
}

// mountWithClock returns a client with exclusive leases, and the offset of its boot clock.
func (cl *cluster) mountWithClock(t testing.TB) (*client.Client, *atomic.Int64) {
	t.Helper()
	offset := new(atomic.Int64)
	return cl.mount(t, exclusiveLeases, func(cfg *client.Config) {
		cfg.Boot = func() int64 { return simhost.Boot() + offset.Load() }
	}), offset
}

// mountWriteBehind returns a client with write-behind, and a directory under its exclusive lease.
func (cl *cluster) mountWriteBehind(t testing.TB) (*client.Client, cfs.Ino) {
	t.Helper()
	c := cl.mount(t, writeBehind)
	testkit.Eventually(t, "inode numbers", func() bool { return client.HasInodeNumbers(c) })
	dir, err := c.Create(t.Context(), me, cfs.RootIno, fmt.Sprint("dir of ", c.Session()), cfs.ModeDir|0o755, 0, "", true)
	must(t, err)
	return c, dir.Ino
}

// connect returns a client once it can hold leases. It is unmounted when the test ends.
func connect(t testing.TB, cfg client.Config) *client.Client {
	t.Helper()
	c, err := client.New(t.Context(), cfg)
	must(t, err)
	t.Cleanup(func() { unmount(t, c) })
	if !cfg.WriteBehind {
		client.SetQueueDelay(c, time.Hour) // Tests examine the dirty data of closed files.
	}
	testkit.Eventually(t, "a lease", func() bool { return client.LeaseLeft(c) > 0 })
	return c
}

// unmount closes a client, and checks that it has released its write buffers.
func unmount(t testing.TB, c *client.Client) {
	t.Helper()
	if client.IsClosed(c) {
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), 30*time.Second)
	defer cancel()
	if err := c.Close(ctx); err != nil {
		t.Errorf("close: %v", err)
	}
	if used := client.BufferedBytes(c); used != 0 {
		t.Errorf("%d bytes of memory are still in use after Close", used)
	}
	if used := client.PooledBytes(c); used != 0 {
		t.Errorf("%d bytes of buffers were never freed", used)
	}
}

// counter returns the client's metric claudefs_client_NAME_total.
func counter(t testing.TB, c *client.Client, name string) uint64 {
	t.Helper()
	reg := prometheus.NewRegistry()
	c.Stats().Register(reg)
	families, err := reg.Gather()
	must(t, err)
	for _, f := range families {
		if f.GetName() == "claudefs_client_"+name+"_total" {
			return uint64(f.Metric[0].Counter.GetValue())
		}
	}
	t.Fatalf("no counter %q", name)
	return 0
}

func (cl *cluster) call(op wire.Op, req, resp proto.Message) {
	cl.t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), testkit.Timeout)
	defer cancel()
	_, err := cl.leader.Call(ctx, op, req, resp)
	must(cl.t, err)
}

// submit executes a command in a client's session, without the knowledge of its caches.
func submit(t testing.TB, c *client.Client, ops ...cfs.Op) *cfs.Reply {
	t.Helper()
	r, err := c.Raw().Submit(t.Context(), ops)
	if must(t, err); r.Kind != cfs.KindOK {
		t.Fatalf("operation %d: %v", r.Failed, r.Kind)
	}
	return r
}

// apply executes a command as another client.
func (cl *cluster) apply(ops ...cfs.Op) *cfs.Reply {
	cl.t.Helper()
	return submit(cl.t, cl.peer, ops...)
}

// existing creates an inode in the root directory, without an exclusive lease.
func (cl *cluster) existing(t testing.TB, name string, mode uint32) cfs.Ino {
	t.Helper()
	return cl.apply(cfs.Op{Kind: cfs.OpCreate, Dir: cfs.RootIno, Name: name, Attr: cfs.Attr{Mode: mode}}).Results[0].Attr.Ino
}

// expire ends a session. Its client finds out with its next command or heartbeat.
func (cl *cluster) expire(s cfs.SessionID) {
	cl.t.Helper()
	cl.call(wire.OpHeartbeat, &wirepb.Heartbeat{Session: uint64(s), Last: true}, nil)
}

// syncSessions makes every client commit its dirty data, as before a snapshot.
func (cl *cluster) syncSessions() { cl.call(wire.OpVolumes, &wirepb.Command{}, nil) }

// restartLeader ends the leader's term. Another voter takes over if there is one.
func (cl *cluster) restartLeader() {
	cl.t.Helper()
	s, err := cl.Leader(cl.t.Context())
	must(cl.t, err)
	s.Start()
	_, err = s.Node(cl.t.Context())
	must(cl.t, err)
}

// disconnect makes a node refuse clients, but leaves it up in the map.
func (cl *cluster) disconnect(id cfs.NodeID) (heal func()) {
	return cl.proxy.Disconnect(cl.Servers[id-1])
}

// markDown blocks the heartbeats of a node that is not a voter, and waits until the leader has
// planned groups without it. Clients can still reach the node.
func (cl *cluster) markDown(id cfs.NodeID) (markUp func()) {
	cl.t.Helper()
	heal := world.Net.Filter(cl.Servers[id-1].Machine.IP, cl.Servers[0].Machine.IP)
	cl.t.Cleanup(heal)
	cl.awaitDevices((len(cl.Servers) - 1) * cl.Options.Devices)
	return func() {
		heal()
		cl.awaitDevices(len(cl.Servers) * cl.Options.Devices)
	}
}

// bumpEpochs changes the epoch of every group on node 1, by reporting its devices down and up.
func (cl *cluster) bumpEpochs() {
	cl.t.Helper()
	pool := wire.NewPool(wire.DialConfig{Network: cl.proxy.Direct.Network(), Hello: wire.Identity{ClusterID: clusterID, NodeID: 1}}, 1)
	defer pool.Close()
	m := cl.clusterMap()
	for _, state := range []cfs.State{cfs.StateDown, cfs.StateUp} {
		heartbeat := &wirepb.Heartbeat{Node: wire.NodeToPB(m.Nodes[0])}
		for _, d := range m.Devices[:cl.Options.Devices] {
			d.State = state
			heartbeat.Devices = append(heartbeat.Devices, wire.DeviceToPB(d))
		}
		testkit.Eventually(cl.t, "the devices to change state", func() bool {
			_, err := pool.Call(cl.t.Context(), cl.leader.Addr(), wire.OpHeartbeat, heartbeat, nil, nil, nil)
			must(cl.t, err)
			return cl.clusterMap().Devices[0].State == state
		})
	}
	cl.awaitDevices(len(m.Devices))
}

// awaitDevices waits until n devices are up, the others are down, and the groups match that.
func (cl *cluster) awaitDevices(n int) {
	cl.t.Helper()
	testkit.Eventually(cl.t, fmt.Sprint("groups on ", n, " devices"), func() bool {
		m, states := cl.clusterMap(), map[cfs.State]int{}
		for _, d := range m.Devices {
			states[d.State]++
		}
		unused := func(cfs.PGID) cfs.GroupUsage { return cfs.GroupUsage{} }
		return states[cfs.StateUp] == n && states[cfs.StateSuspect] == 0 && len(fsm.PlanGroups(m, unused)) == 0
	})
}
