package nfs4_test

import (
	"context"
	"log/slog"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client"
	"github.com/claudefs/claudefs/gateway/internal/contact"
	"github.com/claudefs/claudefs/gateway/nfs/internal/export"
	"github.com/claudefs/claudefs/gateway/nfs/internal/nfs4"
	"github.com/claudefs/claudefs/gateway/nfs/internal/nfs4/proto"
	"github.com/claudefs/claudefs/gateway/nfs/internal/nfsstat"
	"github.com/claudefs/claudefs/gateway/nfs/internal/nfstest"
	"github.com/claudefs/claudefs/gateway/nfs/internal/observe"
	"github.com/claudefs/claudefs/gateway/nfs/internal/pnfs"
	"github.com/claudefs/claudefs/gateway/nfs/internal/rpc"
	"github.com/claudefs/claudefs/vfs"
)

var env nfstest.Env

func TestMain(m *testing.M) { env.Main(m) }

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// value returns the result of a call that must succeed.
func value[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

func wantStatus(t testing.TB, got, want nfsstat.Status) {
	t.Helper()
	if got != want {
		t.Fatalf("status = %v, want %v", got, want)
	}
}

type options struct {
	exports  []export.Config // by default a new directory, unsquashed
	name     string          // of the cluster session
	stateDir string
	gateways func(context.Context) ([]cfs.Gateway, error)
	contact  *contact.Monitor
}

// server is an NFSv4.1 server on a real cluster, with a clock that only the test advances.
type server struct {
	options
	t        testing.TB
	cluster  *client.Client
	registry *export.Registry
	addr     string
	metrics  *prometheus.Registry
	nowNS    atomic.Int64
	stop     func()
}

func start(t testing.TB, o options) *server {
	s := &server{options: o, t: t, cluster: env.Connect(t, client.Config{Name: o.name}), metrics: prometheus.NewRegistry()}
	// The clock is ahead, so that data servers with real clocks accept its layouts.
	s.nowNS.Store(time.Now().Add(time.Hour).UnixNano())
	if s.exports == nil {
		name, _ := nfstest.NewDir(t, s.cluster, cfs.RootIno)
		s.exports = []export.Config{{Path: name, Squash: vfs.SquashNone}}
	}
	logger := slog.New(slog.DiscardHandler)
	s.registry = value(export.Open(t.Context(), s.cluster, []byte(nfstest.Key), s.exports, logger))
	cfg := nfs4.Config{
		Exports: s.registry, Client: s.cluster,
		StateDir: o.stateDir, Observer: observe.New(nil, logger), Logger: logger,
		Now: func() time.Time { return time.Unix(0, s.nowNS.Load()) },
	}
	if o.gateways != nil {
		cfg.Devices = &pnfs.Devices{Gateways: o.gateways, Session: s.cluster.Session, Now: cfg.Now, Logger: logger}
	}
	handler, transport, l := value(nfs4.New(context.Background(), cfg)), rpc.NewServer(rpc.Config{Contact: o.contact}), value(env.Listen("tcp", "127.0.0.1:0"))
	s.metrics.MustRegister(handler, cfg.Observer)
	transport.Register(proto.Program, proto.Version, handler)
	transport.Serve(l)
	s.addr = l.Addr().String()
	s.stop = sync.OnceFunc(func() {
		transport.Close()
		handler.Close()
		cfg.Exports.Close(context.Background())
	})
	t.Cleanup(s.stop)
	return s
}

// restart replaces the server. With keepLocks, its cluster session outlives it, as after a crash.
func (s *server) restart(keepLocks bool) *server {
	if s.stop(); keepLocks {
		must(s.t, s.cluster.Detach(s.t.Context()))
	} else {
		must(s.t, s.cluster.Close(s.t.Context()))
	}
	return start(s.t, s.options)
}

func (s *server) advance(d time.Duration) { s.nowNS.Add(int64(d)) }

// reconnect returns a client with a session that has not sent RECLAIM_COMPLETE.
func (s *server) reconnect(name string) *nfsClient {
	return dial(s.t, "127.0.0.1", s.addr).establish(name)
}

// mount returns a client that is ready for use, and the root of the first export.
func (s *server) mount(name string) (*nfsClient, []byte) {
	c := s.reconnect(name)
	c.ok(reclaimComplete())
	return c, c.walk(s.exports[0].Path)
}

func (s *server) count(kind string) float64 {
	return nfstest.Metric(s.t, s.metrics, "claudefs_nfs4_state", kind)
}

func (c *nfsClient) ino(h []byte) cfs.Ino {
	var id uint64
	c.ok(putFH(h), getAttr(proto.AttrFileID, &id))
	return cfs.Ino(id)
}

// nextCallback waits for a callback of a kind.
func (c *nfsClient) nextCallback(code proto.Op) *callback {
	c.t.Helper()
	select {
	case cb := <-c.callbacks:
		if cb.code != code {
			c.t.Fatalf("got callback %d, want %d", cb.code, code)
		}
		return &cb
	case <-time.After(time.Minute):
		c.t.Fatalf("timed out waiting for callback %d", code)
		return nil
	}
}
