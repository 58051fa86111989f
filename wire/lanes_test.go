package wire

import (
	"context"
	"net/netip"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/sim/simnet"
	"github.com/claudefs/claudefs/internal/testkit"
	"github.com/claudefs/claudefs/wire/wirepb"
)

// countingHandler answers every request.
type countingHandler struct{ calls atomic.Int32 }

func (h *countingHandler) Serve(context.Context, *Request) (Response, error) {
	h.calls.Add(1)
	return Response{Body: &wirepb.Empty{}}, nil
}

// serveRoute starts a simulated server. dir may be nil.
func serveRoute(t *testing.T, net *simnet.Network, ip string, hello Identity, dir *Directory) *countingHandler {
	h := &countingHandler{}
	s := NewServer(ServerConfig{Hello: hello, Handler: h, Directory: dir})
	ln, err := net.Host(ip).Listen("0.0.0.0:9400")
	if err != nil {
		t.Fatal(err)
	}
	go s.Serve(ln)
	t.Cleanup(func() { s.Close() })
	return h
}

func ownRoute(r *Route) *Directory { return &Directory{Own: func() *Route { return r }} }

func pathOf(ip string, network int) Path {
	return Path{netip.MustParseAddrPort(simnet.AddrIn(ip, network) + ":9400"), netip.MustParsePrefix(simnet.Subnet(ip, network))}
}

func TestPathToAnotherServerGetsNoCalls(t *testing.T) {
	for name, other := range map[string]Identity{"node": {ClusterID: "a", NodeID: 2}, "cluster": {ClusterID: "b", NodeID: 1}} {
		t.Run(name, func(t *testing.T) {
			testkit.Bubble(t, func(t *testing.T) {
				net := simnet.New(1)
				route := &Route{Node: 1, Addr: "127.1.0.1:9400", Paths: []Path{pathOf("127.1.0.1", 1), pathOf("127.1.0.2", 2)}}
				serveRoute(t, net, "127.1.0.1", Identity{ClusterID: "a", NodeID: 1}, ownRoute(route))
				stranger := serveRoute(t, net, "127.1.0.2", other, nil)
				p := NewPool(DialConfig{Network: net.Host("127.1.0.9")}, 2)
				defer p.Close()
				for range 10 {
					if _, err := p.Call(t.Context(), route.Addr, OpGetShard, &wirepb.Empty{}, nil, nil, nil); err != nil {
						t.Fatal(err)
					}
					time.Sleep(time.Second)
				}
				want := []FailedPath{{1, route.Paths[1].Addr.String()}}
				if got := p.FailedPaths(); stranger.calls.Load() > 0 || !slices.Equal(got, want) {
					t.Errorf("the other server got %d calls; failed paths: %v", stranger.calls.Load(), got)
				}
			})
		})
	}
}

func TestPoolFindsServerByItsName(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		net, guide := simnet.New(1), &Directory{}
		route := &Route{Node: 2, Addr: "127.1.0.2:9400", Name: simnet.AddrIn("127.1.0.2", 1) + ":9400"}
		serveRoute(t, net, "127.1.0.1", Identity{ClusterID: "a", NodeID: 1}, guide)
		serveRoute(t, net, "127.1.0.2", Identity{ClusterID: "a", NodeID: 2}, ownRoute(route))
		defer net.Unplug("127.1.0.9", 0)()
		p := NewPool(DialConfig{Network: net.Host("127.1.0.9")}, 1)
		defer p.Close()
		call := func(addr string) error {
			_, err := p.Call(t.Context(), addr, OpStatus, &wirepb.Empty{}, nil, nil, nil)
			return err
		}
		// The client connects before the second server is added.
		if err := call(simnet.AddrIn("127.1.0.1", 1) + ":9400"); err != nil {
			t.Fatal(err)
		}
		added, err := Dial(t.Context(), "127.1.0.1:9400", DialConfig{Network: net.Host("127.1.0.2"), Hello: Identity{NodeID: 2}, Directory: ownRoute(route)})
		if err != nil {
			t.Fatal(err)
		}
		defer added.Close()
		if err := call(route.Addr); cfs.KindOf(err) != cfs.Unavailable {
			t.Errorf("the first call: %v", err)
		}
		for range 10 {
			time.Sleep(time.Second)
			if err := call(route.Addr); err != nil {
				t.Fatal(err)
			}
		}
		if failed := p.FailedPaths(); len(failed) > 0 {
			t.Errorf("an address that has never worked is reported: %v", failed)
		}
	})
}

func TestPoolLearnsChangedPath(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		const ip = "127.1.0.1"
		net := simnet.New(1)
		// No host has the second address, as if the server had just given it up.
		var route atomic.Pointer[Route]
		route.Store(&Route{Node: 1, Addr: ip + ":9400", Paths: []Path{pathOf(ip, 1), pathOf("127.1.0.2", 2)}})
		serveRoute(t, net, ip, Identity{ClusterID: "a", NodeID: 1}, &Directory{Own: route.Load})
		p := NewPool(DialConfig{Network: net.Host("127.1.0.9"), Hello: Identity{ClusterID: "a", NodeID: 9}}, 1)
		defer p.Close()
		failedAfterCalls := func() []FailedPath {
			for range 25 {
				if _, err := p.Call(t.Context(), ip+":9400", OpStatus, &wirepb.Empty{}, nil, nil, nil); err != nil {
					t.Fatal(err)
				}
				time.Sleep(time.Second)
			}
			return p.FailedPaths()
		}
		if failed := failedAfterCalls(); len(failed) != 1 {
			t.Fatalf("failed paths before the change: %v, want one", failed)
		}
		route.Store(&Route{Node: 1, Addr: ip + ":9400", Paths: []Path{pathOf(ip, 1), pathOf(ip, 2)}})
		if failed := failedAfterCalls(); len(failed) > 0 {
			t.Errorf("failed paths after the change: %v, want none", failed)
		}
	})
}

// A reader that waits for one stripe at a time has one call to each server. If each server's
// networks only took turns, all of these calls could take the same link.
func TestShardsOfOneStripeShareTheNetworks(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		const shardBytes = 1 << 20
		net := simnet.New(1)
		p := NewPool(DialConfig{Network: net.Host("127.1.0.9")}, 1)
		defer p.Close()
		var addrs []string
		for i, ip := range []string{"127.1.0.1", "127.1.0.2", "127.1.0.3", "127.1.0.4"} {
			route := &Route{Node: cfs.NodeID(i + 1), Addr: ip + ":9400", Paths: []Path{pathOf(ip, 1), pathOf(ip, 2)}}
			serveRoute(t, net, ip, Identity{ClusterID: "a", NodeID: route.Node}, ownRoute(route))
			if paths, err := p.DataPaths(t.Context(), route.Addr); len(paths) != 2 {
				t.Fatalf("paths to %s: %v, %v", route.Addr, paths, err)
			}
			addrs = append(addrs, route.Addr)
		}
		for stripe := range 3 {
			var calls []claimed
			shards := map[netip.Prefix]int{}
			for _, addr := range addrs {
				at, err := p.slot(addr, shardBytes, true)
				if err != nil {
					t.Fatal(err)
				}
				calls = append(calls, at)
				shards[at.timed.path.Network]++
			}
			for _, at := range calls {
				if shards[at.timed.path.Network] != 2 || at.networkLoad.Load() > 2*shardBytes {
					t.Fatalf("stripe %d: shards in each network: %v; load: %d", stripe, shards, at.networkLoad.Load())
				}
				p.release(at, shardBytes, true)
			}
		}
	})
}
