package wire

import (
	"bytes"
	"context"
	"errors"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/testkit"
	"github.com/claudefs/claudefs/iopath"
	"github.com/claudefs/claudefs/wire/wirepb"
)

// Requests that directEcho does not answer from its file.
const (
	declinedSeed  = 50
	shortReadSeed = 51
)

// directEcho gives the replies of echo, from a file with one block for each seed.
type directEcho struct {
	Handler
	file         iopath.File
	open, direct atomic.Int32
}

func newDirectEcho(t *testing.T) *directEcho {
	f, err := os.Create(filepath.Join(t.TempDir(), "device"))
	for seed := uint32(0); seed < declinedSeed && err == nil; seed++ {
		_, err = f.Write(patterned(seed, cfs.BlockSize))
	}
	if err != nil {
		t.Fatal(err)
	}
	engine, d := iopath.NewBlocking(1), &directEcho{Handler: echo(t)}
	if d.file, err = engine.RegisterFile(f); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := errors.Join(engine.Close(), f.Close()); err != nil || d.open.Load() != 0 {
			t.Errorf("%d reads have not ended; %v", d.open.Load(), err)
		}
	})
	return d
}

func (d *directEcho) BeginRead(_ context.Context, r *Request) *DirectRead {
	var req wirepb.GetShard
	if r.Decode(&req) != nil || req.Device == declinedSeed || req.Len != cfs.BlockSize {
		return nil
	}
	d.open.Add(1)
	p := make([]byte, req.Len)
	return &DirectRead{File: d.file, Off: int64(req.Device) * cfs.BlockSize, P: p, End: func(ok bool) Response {
		if d.open.Add(-1); ok {
			d.direct.Add(1)
		}
		return Response{Body: &wirepb.GetShardReply{Crcs: []byte{byte(req.Device)}}, Payload: [][]byte{p}}
	}}
}

// withReadLoop runs a test with and without TLS.
func withReadLoop(t *testing.T, test func(t *testing.T, d *directEcho, s *Server, dial func() *serialConn)) {
	testkit.NeedIOURing(t)
	probe := readLoops{log: slog.Default()}
	if probe.pick() == nil {
		t.Skip("the kernel has no io_uring for a read loop")
	}
	probe.close()
	ca := newAuthority(t)
	for name, sides := range map[string][2]*TLS{"plain": {}, "tls": {identified(t, ca, storageOf(1)), identified(t, ca, clientOf())}} {
		t.Run(name, func(t *testing.T) {
			d := newDirectEcho(t)
			s, addr := serve(t, "tcp", ServerConfig{Handler: d, TLS: sides[0]})
			test(t, d, s, func() *serialConn {
				c, err := dialSerial(t.Context(), addr, DialConfig{DialTimeout: time.Minute, TLS: sides[1]})
				if err != nil {
					t.Fatal(err)
				}
				t.Cleanup(func() { c.socket.Close() })
				c.socket.deadline = time.Now().Add(time.Minute)
				return c
			})
		})
	}
}

func (c *serialConn) sendGet(seed uint32, n int) error {
	return c.send(nil, new(framePool), OpGetShard, 1, &wirepb.GetShard{Device: seed, Len: uint32(n)})
}

func (c *serialConn) wantGet(t *testing.T, seed uint32, n int) {
	t.Helper()
	got := make([]byte, n)
	if err := errors.Join(c.sendGet(seed, n), c.receive(nil, got)); err != nil || !bytes.Equal(got, patterned(seed, n)) {
		t.Errorf("request %d: wrong reply, %v", seed, err)
	}
}

func TestReadLoopMixesDirectAndOtherRequests(t *testing.T) {
	withReadLoop(t, func(t *testing.T, d *directEcho, _ *Server, dial func() *serialConn) {
		const conns = 8
		var wg sync.WaitGroup
		for range conns {
			c := dial()
			wg.Go(func() {
				for i := range uint32(2 * (shortReadSeed + 1)) {
					c.wantGet(t, i%(shortReadSeed+1), cfs.BlockSize)
				}
				c.wantGet(t, 1, 1<<20)
				large := &wirepb.PutShard{Crcs: make([]byte, 2*readBufferBytes)}
				if err := errors.Join(c.send(nil, new(framePool), OpPing, 1, large), c.receive(nil, nil)); err != nil {
					t.Error(err)
				}
				c.wantGet(t, 2, cfs.BlockSize)
			})
		}
		if wg.Wait(); d.direct.Load() != conns*(2*declinedSeed+1) {
			t.Errorf("%d direct reads, want %d", d.direct.Load(), conns*(2*declinedSeed+1))
		}
	})
}

// splitWriter calls between in the middle of each write.
type splitWriter struct {
	net.Conn
	between func()
}

func (w splitWriter) Write(p []byte) (int, error) {
	_, first := w.Conn.Write(p[:len(p)/2])
	w.between()
	_, second := w.Conn.Write(p[len(p)/2:])
	return len(p), errors.Join(first, second)
}

func TestReadLoopDoesNotWaitForOnePeer(t *testing.T) {
	withReadLoop(t, func(t *testing.T, _ *directEcho, s *Server, dial func() *serialConn) {
		split, deaf, other := dial(), dial(), dial()
		for range 4000 { // The replies exceed the socket's buffers.
			if err := deaf.sendGet(1, cfs.BlockSize); err != nil {
				break
			}
			deaf.socket.deadline = time.Now()
		}
		split.wantGet(t, 1, cfs.BlockSize)
		w := splitWriter{split.socket, func() { other.wantGet(t, 2, cfs.BlockSize) }}
		split.nc = replaceSocket(split.nc, w)
		for range 500 {
			split.wantGet(t, 3, cfs.BlockSize)
		}
		if s.Close(); other.receive(nil, nil) == nil {
			t.Error("a connection has outlived its server")
		}
	})
}
