package wire

import (
	"bytes"
	"context"
	"net"
	"testing"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/testkit"
	"github.com/claudefs/claudefs/wire/wirepb"
)

func serialPool(t *testing.T, security *TLS) *Pool {
	p := NewPool(DialConfig{DialTimeout: time.Minute, TLS: security}, 1)
	t.Cleanup(func() { p.Close() })
	return p
}

// serialCounts returns the number of the pool's serial connections to addr, and of the idle ones.
func serialCounts(p *Pool, addr string) (all, idle int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	s := &p.addrs[addr].serial
	return s.count, len(s.idle)
}

func newGet(p *Pool, addr string, seed uint32, n int) *SerialCall {
	return &SerialCall{
		Pool: p, Addr: addr, Op: OpGetShard, Req: &wirepb.GetShard{Device: seed, Len: uint32(n)},
		Resp: &wirepb.GetShardReply{}, Into: make([]byte, n),
	}
}

// startGet starts a request on a serial connection, waiting for the pool to make one.
func startGet(t *testing.T, p *Pool, addr string, seed uint32, n int) (k *SerialCall) {
	t.Helper()
	if _, err := p.Conn(t.Context(), addr); err != nil {
		t.Fatal(err)
	}
	testkit.Eventually(t, "a serial connection is idle", func() bool {
		k = newGet(p, addr, seed, n)
		k.Start(t.Context())
		return k.conn != nil
	})
	return k
}

func wantReply(t *testing.T, k *SerialCall) {
	t.Helper()
	seed := k.Req.(*wirepb.GetShard).Device
	n, err := k.Wait(t.Context())
	if crcs := k.Resp.(*wirepb.GetShardReply).Crcs; err != nil || !bytes.Equal(k.Into[:n], patterned(seed, len(k.Into))) || crcs[0] != byte(seed) {
		t.Fatalf("request %d: wrong reply of %d bytes, %v", seed, n, err)
	}
}

func TestSerialCalls(t *testing.T) {
	ca := newAuthority(t)
	for _, test := range []struct {
		name, network  string
		server, client *TLS
	}{
		{"tcp", "tcp", nil, nil}, {"unix", "unix", nil, nil},
		{"tls", "tcp", identified(t, ca, storageOf(1)), identified(t, ca, clientOf())},
	} {
		t.Run(test.name, func(t *testing.T) {
			_, addr := serve(t, test.network, ServerConfig{Handler: echo(t), TLS: test.server})
			p := serialPool(t, test.client)
			wantReply(t, newGet(p, addr, 1, 10)) // without Start
			for i, n := range []int{0, 1, 4096, 64 << 10, 1 << 20, 4096} {
				k := startGet(t, p, addr, uint32(i), n)
				if i%2 == 0 && !k.Poll(time.Minute) {
					t.Fatal("Poll returned before the reply")
				}
				if wantReply(t, k); !k.replied {
					t.Fatal("the call fell back to the shared connection")
				}
			}
			if all, idle := serialCounts(p, addr); all != 1 || idle != 1 {
				t.Errorf("%d serial connections, %d idle; want one", all, idle)
			}
		})
	}
}

// gated is echo, but holds request 99 until release is closed, and rejects request 98.
func gated(t *testing.T, release <-chan struct{}) Handler {
	return handlerFunc(func(ctx context.Context, r *Request) (Response, error) {
		var m wirepb.GetShard
		switch err := r.Decode(&m); {
		case err != nil || m.Device == 98:
			return Response{}, cfs.NotFound
		case m.Device == 99:
			select {
			case <-release:
			case <-ctx.Done():
			}
		}
		return echo(t).Serve(ctx, r)
	})
}

func TestSerialConnectionSurvivesErrorsAndCancellation(t *testing.T) {
	release := make(chan struct{})
	_, addr := serve(t, "tcp", ServerConfig{Handler: gated(t, release)})
	p := serialPool(t, nil)
	if _, err := startGet(t, p, addr, 98, 1).Wait(t.Context()); cfs.KindOf(err) != cfs.NotFound {
		t.Errorf("Wait = %v, want NotFound", err)
	}
	k := startGet(t, p, addr, 99, 4096)
	ctx, cancel := context.WithCancel(t.Context())
	if cancel(); k.Poll(time.Millisecond) {
		t.Fatal("Poll reports a reply that was not sent")
	}
	if _, err := k.Wait(ctx); cfs.KindOf(err) != cfs.Canceled {
		t.Errorf("Wait = %v, want Canceled", err)
	}
	close(release)
	testkit.Eventually(t, "the late reply is discarded", func() bool { all, idle := serialCounts(p, addr); return all == idle })
	if wantReply(t, startGet(t, p, addr, 1, 4096)); !bytes.Equal(k.Into, make([]byte, 4096)) {
		t.Error("the late reply was written to the canceled call's buffer")
	}
}

func TestBrokenSerialConnectionFallsBack(t *testing.T) {
	s, addr := serve(t, "tcp", ServerConfig{Handler: echo(t)})
	p := serialPool(t, nil)
	wantReply(t, startGet(t, p, addr, 1, 1))
	s.mu.Lock()
	for _, c := range s.conns {
		if c.greetedPeer.Load().serial {
			c.end()
		}
	}
	s.mu.Unlock()
	k := newGet(p, addr, 2, 4096)
	if k.Start(t.Context()); k.Poll(time.Minute) {
		t.Error("Poll reports a reply on a closed connection")
	}
	if wantReply(t, k); p.serials != 0 {
		t.Errorf("%d serial connections are left", p.serials)
	}
}

func TestSerialConnectionsAreBoundedAndClosed(t *testing.T) {
	_, addr := serve(t, "tcp", ServerConfig{Handler: echo(t)})
	p := serialPool(t, nil)
	var calls []*SerialCall
	for i := range maxSerialPerAddr {
		calls = append(calls, startGet(t, p, addr, uint32(i), 1))
	}
	extra := newGet(p, addr, 50, 1)
	extra.Start(t.Context())
	wantReply(t, extra)
	if all, _ := serialCounts(p, addr); all != maxSerialPerAddr || extra.replied {
		t.Errorf("%d serial connections, want %d", all, maxSerialPerAddr)
	}
	for _, k := range calls[1:] {
		wantReply(t, k)
	}
	p.mu.Lock()
	p.addrs[addr].serial.idle[0].idleAt = time.Now().Add(-serialIdleTimeout)
	p.mu.Unlock()
	if p.sweepSerial(); p.serials >= maxSerialPerAddr {
		t.Error("an idle connection stays open")
	}
	p.Cut(func(*Peer) error { return cfs.Denied })
	wantReply(t, calls[0]) // This one was in use.
	if all, _ := serialCounts(p, addr); all != 0 {
		t.Errorf("%d serial connections are left after Cut", all)
	}
}

// A server of an earlier release ignores the request for a serial connection.
func TestSerialNeedsTheServersConsent(t *testing.T) {
	ln, addr := listen(t, "tcp")
	defer ln.Close()
	accepted := make(chan net.Conn, 1)
	go func() {
		nc, err := ln.Accept()
		if accepted <- nc; err == nil {
			frame, _ := connFrame(OpHello, flagReply, helloToPB(Identity{}, 1))
			nc.Write(frame)
		}
	}()
	if _, err := dialSerial(t.Context(), addr, DialConfig{}); cfs.KindOf(err) != cfs.Unsupported {
		t.Errorf("dialSerial = %v, want Unsupported", err)
	}
	(<-accepted).Close()
}
