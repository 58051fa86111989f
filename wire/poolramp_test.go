package wire

import (
	"context"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/claudefs/claudefs/internal/sim/simnet"
	"github.com/claudefs/claudefs/internal/testkit"
	"github.com/claudefs/claudefs/wire/wirepb"
)

const (
	rampConns      = 4
	rampShardBytes = 512 << 10
	rampServer     = "127.1.0.1"
	rampLeader     = "127.1.0.2"
	rampClient     = "127.1.0.9"
	rampAddr       = rampServer + ":9400"
)

// rampFixture is a mount's pool for shards, and a simulated server.
type rampFixture struct {
	t       *testing.T
	net     *simnet.Network
	pool    *Pool
	metrics *Metrics
}

// runRamp runs a test after another pool has connected to another server, as a mount's has. delay
// is the client's one-way propagation delay. route may be nil.
func runRamp(t *testing.T, delay time.Duration, route *Route, test func(*rampFixture)) {
	testkit.Bubble(t, func(t *testing.T) {
		f := &rampFixture{t: t, net: simnet.New(1), metrics: NewMetrics(nil)}
		f.net.SetPropagationDelay(rampClient, delay)
		serveRoute(t, f.net, rampServer, Identity{ClusterID: "a", NodeID: 1}, ownRoute(route))
		serveRoute(t, f.net, rampLeader, Identity{ClusterID: "a", NodeID: 2}, nil)
		cfg := DialConfig{Network: f.net.Host(rampClient), Directory: &Directory{}}
		meta := NewPool(cfg, 1)
		defer meta.Close()
		if err := ping(t.Context(), meta, rampLeader+":9400"); err != nil {
			t.Fatal(err)
		}
		cfg.Metrics = f.metrics
		f.pool = NewPool(cfg, rampConns)
		defer f.pool.Close()
		test(f)
	})
}

func (f *rampFixture) call(ctx context.Context, bytes int) error {
	_, err := f.pool.Call(ctx, rampAddr, OpGetShard, &wirepb.Empty{}, nil, nil, make([]byte, bytes))
	return err
}

// start starts n calls, and returns when all have their slots.
func (f *rampFixture) start(n, bytes int) (wait func()) {
	var calls sync.WaitGroup
	for range n {
		calls.Go(func() {
			if err := f.call(f.t.Context(), bytes); err != nil {
				f.t.Error(err)
			}
		})
	}
	synctest.Wait()
	return calls.Wait
}

// move transfers a volume in bursts of 16 shards.
func (f *rampFixture) move(bytes int) {
	for ; bytes > 0; bytes -= 16 * rampShardBytes {
		f.start(16, rampShardBytes)()
	}
}

func (f *rampFixture) wantConns(when string, want float64) {
	f.t.Helper()
	if got := value(f.t, f.metrics.conns[sideClient]); got != want {
		f.t.Errorf("%s: %v connections, want %v", when, got, want)
	}
}

func TestConnectionsGrowWithVolume(t *testing.T) {
	runRamp(t, 0, nil, func(f *rampFixture) {
		for range 2 {
			f.move(rampBytes)
			f.wantConns("after a short burst", 1)
			f.move(1)
			f.wantConns("after a long burst", rampConns)
			time.Sleep(3 * idleTimeout)
			f.wantConns("when idle", 0)
		}
	})
}

func TestPausesDoNotOpenConnections(t *testing.T) {
	runRamp(t, 0, nil, func(f *rampFixture) {
		f.move(1)
		time.Sleep(2 * rampStallTimeout)
		f.move(1)
		f.wantConns("after two short bursts", 1)
	})
}

func TestSmallCallPassesLargeCalls(t *testing.T) {
	runRamp(t, 0, nil, func(f *rampFixture) {
		wait := f.start(16, rampShardBytes)
		f.start(1, maxSmallCallBytes)()
		wait()
		f.wantConns("after a small call during a burst", 2)
	})
}

func TestDistantServerGetsAllConnectionsAtOnce(t *testing.T) {
	runRamp(t, 10*time.Millisecond, nil, func(f *rampFixture) {
		f.move(1)
		f.wantConns("after the first burst", rampConns)
	})
}

func TestOwnRoundTripOverridesThatOfOtherServers(t *testing.T) {
	runRamp(t, 0, nil, func(f *rampFixture) {
		f.net.SetPropagationDelay(rampServer, 10*time.Millisecond)
		f.start(1, callBytes)()
		if err := ping(f.t.Context(), f.pool, rampLeader+":9400"); err != nil {
			f.t.Fatal(err)
		}
		f.move(1)
		f.wantConns("after a burst, with one to the leader", rampConns+1)
	})
}

func TestStalledConnectionDoesNotCaptureRetries(t *testing.T) {
	runRamp(t, 0, nil, func(f *rampFixture) {
		f.move(1)
		heal := f.net.Block(rampClient, rampServer)
		ctx, cancel := context.WithTimeout(f.t.Context(), rampStallTimeout)
		defer cancel()
		if f.call(ctx, rampShardBytes) == nil {
			f.t.Fatal("a call passed a blocked link")
		}
		wait := f.start(rampConns, rampShardBytes)
		heal()
		wait()
		f.wantConns("after a stall", rampConns)
	})
}

func TestEachNetworkGetsAllConnections(t *testing.T) {
	route := &Route{Node: 1, Addr: rampAddr, Paths: []Path{pathOf(rampServer, 1), pathOf(rampServer, 2)}}
	runRamp(t, 0, route, func(f *rampFixture) {
		f.move(1)
		f.wantConns("after a short burst, with one to the main address", 2+1)
		f.move(3 * rampBytes)
		f.wantConns("after a long burst", 2*rampConns+1)
	})
}

func TestKernelReportsRoundTrip(t *testing.T) {
	_, addr := serve(t, "tcp", ServerConfig{Handler: echo(t)})
	c, err := newPool(t, 1).Conn(t.Context(), addr)
	if err != nil {
		t.Fatal(err)
	}
	if got := roundTripOf(c); got <= 0 {
		t.Errorf("the round trip is %v", got)
	}
}
