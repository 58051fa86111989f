package wire

import (
	"context"
	"errors"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/wire/wirepb"
)

func newPool(t testing.TB, perAddr int) *Pool {
	p := NewPool(DialConfig{Network: testNetwork, Hello: Identity{ClusterID: "test"}}, perAddr)
	t.Cleanup(func() { p.Close() })
	return p
}

func ping(ctx context.Context, p *Pool, addr string) error {
	_, err := p.Call(ctx, addr, OpPing, nil, nil, nil, nil)
	return err
}

// countConns is a listener that counts what it accepts.
type countConns struct {
	net.Listener
	n atomic.Int32
}

func (l *countConns) Accept() (net.Conn, error) {
	c, err := l.Listener.Accept()
	if err == nil {
		l.n.Add(1)
	}
	return c, err
}

// Small calls share a connection; many large ones use all that the pool may have, and no more are made.
func TestPoolKeepsItsConnections(t *testing.T) {
	for _, network := range networks {
		for _, c := range []struct {
			payload int
			want    int32
		}{{3000, 1}, {fullBytes, 3}} {
			keepsConnections(t, network, c.payload, c.want)
		}
	}
}

func keepsConnections(t *testing.T, network string, payload int, want int32) {
	ln, addr := listen(t, network)
	counted := &countConns{Listener: ln}
	s := NewServer(ServerConfig{Hello: Identity{ClusterID: "test"}, Handler: echo(t)})
	var served sync.WaitGroup
	served.Go(func() { s.Serve(counted) })
	p, data := newPool(t, 3), patterned(1, payload)
	var wg sync.WaitGroup
	for range 16 {
		wg.Go(func() {
			for range 20 {
				if _, err := p.Call(t.Context(), addr, OpPutShard, &wirepb.PutShard{Device: 1}, split(data), nil, nil); err != nil {
					t.Error(err)
				}
			}
		})
	}
	wg.Wait()
	if n := counted.n.Load(); n != want {
		t.Errorf("%s, %d bytes: %d connections, want %d", network, payload, n, want)
	}
	s.Close()
	served.Wait()
}

// A connection that cannot be made again is passed over while there is another.
func TestPoolPassesOverALostConnection(t *testing.T) {
	ln, addr := listen(t, "tcp")
	s := NewServer(ServerConfig{Hello: Identity{ClusterID: "test"}, Handler: echo(t)})
	var served sync.WaitGroup
	served.Go(func() { s.Serve(ln) })
	p := newPool(t, 2)
	if err := ping(t.Context(), p, addr); err != nil {
		t.Fatal(err)
	}
	a := p.addrs[addr]
	a.slots[1].conn, a.slots[0].conn = a.slots[0].conn, nil
	a.slots[0].err, a.slots[0].retryAt = cfs.E("dial", cfs.Unavailable, nil), time.Now().Add(time.Hour)
	for range 3 {
		if err := ping(t.Context(), p, addr); err != nil {
			t.Error(err)
		}
	}
	a.slots[0].dialing = make(chan struct{}) // and is tried, for ever
	if err := ping(t.Context(), p, addr); err != nil {
		t.Error(err)
	}
	a.slots[0].dialing = nil
	s.Close()
	served.Wait()
}

func TestPoolFailsAtOnceAndRedials(t *testing.T) { inBubble(t, testPoolFailsAtOnceAndRedials) }

func testPoolFailsAtOnceAndRedials(t *testing.T) {
	for _, network := range networks {
		ln, addr := listen(t, network)
		ln.Close()
		p := newPool(t, 2)
		for range 10 {
			if err := ping(t.Context(), p, addr); !errors.Is(err, cfs.Unavailable) || !strings.Contains(err.Error(), addr) {
				t.Fatalf("%s: nobody there: %v", network, err)
			}
		}
		for round := range 3 {
			ln, err := ListenOn(testNetwork, addr)
			if err != nil {
				t.Fatal(err)
			}
			s := NewServer(ServerConfig{Hello: Identity{ClusterID: "test"}, Handler: echo(t)})
			var served sync.WaitGroup
			served.Go(func() { s.Serve(ln) })
			for err = ping(t.Context(), p, addr); errors.Is(err, cfs.Unavailable); err = ping(t.Context(), p, addr) {
				time.Sleep(time.Millisecond)
			}
			if err != nil {
				t.Fatalf("%s, round %d: %v", network, round, err)
			}
			s.Close()
			served.Wait()
			for err == nil {
				err = ping(t.Context(), p, addr)
			}
			if !errors.Is(err, cfs.Unavailable) {
				t.Errorf("%s, round %d: after the server's end: %v", network, round, err)
			}
		}
	}
}

func TestPoolCallerGivesUpWhileAnotherDials(t *testing.T) {
	inBubble(t, testPoolCallerGivesUpWhileAnotherDials)
}

func testPoolCallerGivesUpWhileAnotherDials(t *testing.T) {
	ln, addr := listen(t, "tcp") // accepts, says nothing
	defer ln.Close()
	p := newPool(t, 1)
	ctx, cancel := context.WithCancel(t.Context())
	errs := make(chan error)
	go func() { errs <- ping(ctx, p, addr) }()
	waiting := make(chan error)
	go func() { waiting <- ping(t.Context(), p, addr) }()
	nc, err := ln.Accept()
	if err != nil {
		t.Fatal(err)
	}
	defer nc.Close()
	cancel()
	if err := <-errs; !errors.Is(err, cfs.Canceled) {
		t.Errorf("gave up: %v", err)
	}
	p.Close()
	if err := <-waiting; err == nil {
		t.Error("a call through a closed pool")
	}
	if err := ping(t.Context(), p, addr); !errors.Is(err, cfs.Closed) {
		t.Errorf("after Close: %v", err)
	}
}

func TestPoolWrongClusterIsNotUnavailable(t *testing.T) {
	_, addr := serve(t, "tcp", ServerConfig{Hello: Identity{ClusterID: "other"}, Handler: echo(t)})
	p := newPool(t, 1)
	for range 3 {
		if err := ping(t.Context(), p, addr); !errors.Is(err, cfs.WrongCluster) {
			t.Fatal(err)
		}
	}
}

func TestPoolBoundsItsAddresses(t *testing.T) {
	p := newPool(t, 1)
	for i := range maxPoolAddrs {
		p.addrs[strings.Repeat("x", i)] = &poolAddr{}
	}
	if err := ping(t.Context(), p, "127.0.0.1:1"); !errors.Is(err, cfs.Overloaded) {
		t.Errorf("%v", err)
	}
}
