package nfstest

import (
	"context"
	"net"
	"sync"
	"testing"

	"github.com/claudefs/claudefs/admin"
	"github.com/claudefs/claudefs/client"
	"github.com/claudefs/claudefs/internal/sim/simhost"
	"github.com/claudefs/claudefs/internal/sim/simnet"
	"github.com/claudefs/claudefs/internal/testkit/testcluster"
)

// Env is the cluster and the network of a package's tests. The cluster starts on first use.
type Env struct {
	// Dial is the value for rpc.Config.Dial. It is nil outside Simulate.
	Dial func(ctx context.Context, addr string) (net.Conn, error)

	world   *simhost.World
	hosts   map[string]*simnet.Host // of world, by address
	mu      sync.Mutex
	cluster *testcluster.Cluster
}

const loopback = "127.0.0.1"

// Main runs a package's tests. It panics if the cluster fails to stop.
func (e *Env) Main(m *testing.M) {
	m.Run()
	e.stop()
}

// Simulate runs a test with a simulated cluster, network and clock. The test must not be parallel.
func (e *Env) Simulate(t *testing.T, test func(*testing.T)) {
	e.stop() // A real server would share pooled timers and channels with the bubble.
	defer func() { e.world, e.Dial = nil, nil }()
	simhost.Run(t, 1, func(t *testing.T, w *simhost.World) {
		e.world, e.hosts = w, map[string]*simnet.Host{}
		e.Dial = e.host(loopback).Dial
		t.Cleanup(e.stop)
		test(t)
	})
}

func (e *Env) host(ip string) *simnet.Host {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.hosts[ip] == nil {
		e.hosts[ip] = e.world.Net.Host(ip)
	}
	return e.hosts[ip]
}

func (e *Env) start(t testing.TB) *testcluster.Cluster {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.cluster == nil {
		var err error
		if e.cluster, err = testcluster.Start(t.Context(), testcluster.Options{World: e.world, Devices: 3}); err != nil {
			t.Fatal(err)
		}
	}
	return e.cluster
}

func (e *Env) stop() {
	if e.cluster == nil {
		return
	}
	if err := e.cluster.Close(); err != nil {
		panic(err)
	}
	e.cluster = nil
}

// Listen is like net.Listen.
func (e *Env) Listen(network, addr string) (net.Listener, error) {
	if e.world != nil {
		return e.host(loopback).Listen(addr)
	}
	return net.Listen(network, addr)
}

// DialFrom returns a connection from a loopback address, which is closed when the test ends.
func (e *Env) DialFrom(t testing.TB, source, addr string) (conn net.Conn) {
	t.Helper()
	var err error
	if e.world != nil {
		conn, err = e.host(source).Dial(t.Context(), addr)
	} else {
		conn, err = (&net.Dialer{LocalAddr: &net.TCPAddr{IP: net.ParseIP(source)}}).Dial("tcp", addr)
	}
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = conn.Close() })
	return conn
}

// Connect returns a client of the cluster. It has write-behind, which a gateway must not rely on.
func (e *Env) Connect(t testing.TB, cfg client.Config) *client.Client {
	t.Helper()
	cfg.WriteBehind = true
	return e.start(t).NewClient(t, cfg).Client
}

// ConnectCuttable is like Connect, and also returns a function that cuts the client off from the
// cluster until heal is called. It needs Simulate.
func (e *Env) ConnectCuttable(t testing.TB, cfg client.Config) (_ *client.Client, cut func() (heal func())) {
	t.Helper()
	c := e.start(t).NewClient(t, cfg)
	return c.Client, func() func() { return e.world.Isolate(c.Host.Machine) }
}

// Admin returns an administrator's client of the cluster.
func (e *Env) Admin(t testing.TB) *admin.Client { return e.start(t).Admin }
