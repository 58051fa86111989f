package wire

import (
	"bytes"
	"context"
	"errors"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/wire/wirepb"
)

const (
	testKeyLimit = 1 << 20
	// testChunk is small enough that the calls in flight fit in a quarter of testKeyLimit.
	testChunk = 16 << 10
)

// limitedKeys returns the TLS of a server and a client. A limit of 0 is never reached, so that side
// acts like a release that does not replace connections.
func limitedKeys(t *testing.T, serverLimit, clientLimit int64) (server, client *TLS) {
	ca := newAuthority(t)
	server, client = identified(t, ca, storageOf(1)), identified(t, ca, clientOf())
	server.keyLimitBytes, client.keyLimitBytes = serverLimit, clientLimit
	return server, client
}

// countedNetwork counts its dials, and fails them while down is set.
type countedNetwork struct {
	Network
	dials atomic.Int32
	down  atomic.Bool
}

func (n *countedNetwork) Dial(ctx context.Context, addr string) (net.Conn, error) {
	if n.dials.Add(1); n.down.Load() {
		return nil, errors.New("down")
	}
	return n.Network.Dial(ctx, addr)
}

func countedPool(t *testing.T, security *TLS) (*Pool, *countedNetwork) {
	network := &countedNetwork{Network: testNetwork}
	p := NewPool(DialConfig{Network: network, TLS: security}, 1)
	t.Cleanup(func() { p.Close() })
	return p, network
}

// transfer moves n bytes in calls of testChunk, and pauses after each so that a dial can finish.
func transfer(t *testing.T, p *Pool, addr string, op Op, n int) {
	want, got := patterned(1, testChunk), make([]byte, testChunk)
	for range n / testChunk {
		var err error
		if op == OpPutShard {
			_, err = p.Call(t.Context(), addr, op, &wirepb.PutShard{Device: 1}, split(want), nil, nil)
		} else if _, err = p.Call(t.Context(), addr, op, &wirepb.GetShard{Device: 1, Len: testChunk}, nil, nil, got); err == nil && !bytes.Equal(got, want) {
			err = errors.New("wrong data")
		}
		if err != nil {
			t.Error(err)
			return
		}
		time.Sleep(10 * time.Millisecond)
	}
}

// holding answers OpWatch when release is closed, and counts the other requests.
func holding(t *testing.T, release <-chan struct{}, served *atomic.Int32) Handler {
	return handlerFunc(func(ctx context.Context, r *Request) (Response, error) {
		if r.Op != OpWatch {
			served.Add(1)
			return echo(t).Serve(ctx, r)
		}
		select {
		case <-release:
		case <-ctx.Done():
		}
		return Response{}, ctx.Err()
	})
}

func startWatch(t *testing.T, p *Pool, addr string) (*Conn, <-chan error) {
	c, err := p.Conn(t.Context(), addr)
	if err != nil {
		t.Fatal(err)
	}
	done := make(chan error, 1)
	go func() {
		_, err := c.Call(t.Context(), OpWatch, nil, nil, nil, nil)
		done <- err
	}()
	synctest.Wait()
	return c, done
}

func TestKeyLimitFailsNoCall(t *testing.T) {
	for _, c := range []struct {
		name           string
		op             Op
		server, client int64
	}{
		{"writes", OpPutShard, testKeyLimit, testKeyLimit},
		{"reads", OpGetShard, testKeyLimit, testKeyLimit},
		{"older server", OpGetShard, 0, testKeyLimit},
		{"older client", OpGetShard, testKeyLimit, 0},
	} {
		runInBubble(t, c.name, func(t *testing.T) {
			const callers = 4
			var served atomic.Int32
			server, client := limitedKeys(t, c.server, c.client)
			_, addr := serve(t, "tcp", ServerConfig{Handler: holding(t, nil, &served), TLS: server})
			p, network := countedPool(t, client)
			var wg sync.WaitGroup
			for range callers {
				wg.Go(func() { transfer(t, p, addr, c.op, testKeyLimit) })
			}
			wg.Wait()
			if n := network.dials.Load(); n <= callers || n > 2*callers+1 {
				t.Errorf("%d connections for %d times the limit", n, callers)
			}
			if n, want := served.Load(), int32(callers*testKeyLimit/testChunk); n != want {
				t.Errorf("%d requests were executed, want %d", n, want)
			}
		})
	}
}

func TestRetiredConnectionEndsAfterItsCalls(t *testing.T) {
	for name, end := range map[string]func(*Pool, chan struct{}){
		"reply": func(_ *Pool, release chan struct{}) { close(release) },
		"close": func(p *Pool, _ chan struct{}) { p.Close() },
		"cut":   func(p *Pool, _ chan struct{}) { p.Cut(func(*Peer) error { return cfs.Denied }) },
	} {
		runInBubble(t, name, func(t *testing.T) {
			release := make(chan struct{})
			server, client := limitedKeys(t, testKeyLimit, testKeyLimit)
			_, addr := serve(t, "tcp", ServerConfig{Handler: holding(t, release, new(atomic.Int32)), TLS: server})
			p, _ := countedPool(t, client)
			old, watched := startWatch(t, p, addr)
			transfer(t, p, addr, OpGetShard, 2*testKeyLimit)
			if time.Sleep(3 * idleTimeout); old.failure() != nil {
				t.Fatal(old.failure())
			}
			end(p, release)
			if err := <-watched; (err == nil) != (name == "reply") {
				t.Errorf("the waiting call returned %v", err)
			}
			if time.Sleep(2 * idleTimeout); old.failure() == nil {
				t.Error("the retired connection is still open")
			}
		})
	}
}

func TestConnectionServesUntilItsSuccessorIsUp(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		server, client := limitedKeys(t, testKeyLimit, testKeyLimit)
		_, addr := serve(t, "tcp", ServerConfig{Handler: echo(t), TLS: server})
		p, network := countedPool(t, client)
		transfer(t, p, addr, OpPutShard, testChunk)
		network.down.Store(true)
		transfer(t, p, addr, OpPutShard, testKeyLimit*3/4)
		if n := network.dials.Load(); n < 2 || n > 8 {
			t.Errorf("%d dials, want a few", n)
		}
		network.down.Store(false)
		time.Sleep(maxBackoff)
		transfer(t, p, addr, OpPutShard, testKeyLimit)
	})
}

func TestSuccessorUsesTheSameRelay(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		server, client := limitedKeys(t, testKeyLimit, testKeyLimit)
		_, addr := serve(t, "tcp", ServerConfig{Handler: echo(t), TLS: server})
		_, via := serve(t, "tcp", ServerConfig{Handler: echo(t), TLS: server, Network: testNetwork, Relay: func(*Peer, string) bool { return true }})
		p := NewPool(DialConfig{Network: partitioned{testNetwork, addr}, TLS: client}, 1)
		defer p.Close()
		p.noteRedirect(addr, via)
		transfer(t, p, addr, OpPutShard, 2*testKeyLimit)
		transfer(t, p, addr, OpGetShard, 2*testKeyLimit)
	})
}

// partitioned cannot reach one address.
type partitioned struct {
	Network
	addr string
}

func (n partitioned) Dial(ctx context.Context, addr string) (net.Conn, error) {
	if addr == n.addr {
		return nil, errors.New("unreachable")
	}
	return n.Network.Dial(ctx, addr)
}

func TestKeyLimitLosesNoOneWayFrame(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		const frames = 3 * testKeyLimit / testChunk
		h := newCollector(nil)
		server, client := limitedKeys(t, testKeyLimit, testKeyLimit)
		_, addr := serve(t, "tcp", ServerConfig{Handler: h, TLS: server})
		p, _ := countedPool(t, client)
		for i := range uint64(frames) {
			if err := p.Send(addr, OpRaft, numbered(i, testChunk)); err != nil {
				t.Fatal(err)
			}
			time.Sleep(10 * time.Millisecond)
		}
		time.Sleep(3 * idleTimeout)
		h.mu.Lock()
		defer h.mu.Unlock()
		p.mu.Lock()
		defer p.mu.Unlock()
		if len(h.got) != frames || len(p.retired) > 0 {
			t.Errorf("%d of %d frames have arrived, and %d retired connections remain", len(h.got), frames, len(p.retired))
		}
	})
}

// A farewell would make the client repeat a request that the server has begun to execute.
func TestIncompleteDrainSendsNoFarewell(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		server, client := limitedKeys(t, testKeyLimit, 0)
		_, addr := serve(t, "tcp", ServerConfig{Handler: holding(t, nil, new(atomic.Int32)), TLS: server})
		p, _ := countedPool(t, client)
		c, watched := startWatch(t, p, addr)
		for err := error(nil); err == nil; {
			_, err = c.Call(t.Context(), OpGetShard, &wirepb.GetShard{Len: testChunk}, nil, nil, make([]byte, testChunk))
		}
		if err := <-watched; cfs.KindOf(err) != cfs.Unavailable || isEviction(err) {
			t.Errorf("the waiting call returned %v, want a lost connection", err)
		}
	})
}

func TestKeyLimitReplacesSerialConnections(t *testing.T) {
	const limit = 64 * cfs.BlockSize
	for name, limits := range map[string][2]int64{"older server": {0, limit}, "older client": {limit, 0}} {
		t.Run(name, func(t *testing.T) {
			server, client := limitedKeys(t, limits[0], limits[1])
			_, addr := serve(t, "tcp", ServerConfig{Handler: newDirectEcho(t), TLS: server})
			p := serialPool(t, client)
			for range 3 * limit / cfs.BlockSize {
				k := startGet(t, p, addr, 1, cfs.BlockSize)
				socket := &k.conn.nc.(*secured).socket
				if wantReply(t, k); socket.received.Load() > limit/8*7 {
					t.Fatalf("%d bytes on one connection", socket.received.Load())
				}
			}
		})
	}
}

func TestWritesFailAtTheKeyLimit(t *testing.T) {
	w, _, socket := securedPair(t)
	w.socket.limit = testKeyLimit
	_, err := w.Write(make([]byte, 2*testKeyLimit))
	if _, again := w.Write([]byte{1}); !errors.Is(err, errKeyLimit) || again == nil || socket.data.Len() > testKeyLimit {
		t.Errorf("%d bytes were sent; errors %v and %v", socket.data.Len(), err, again)
	}
}
