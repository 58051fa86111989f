package s3

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"log/slog"
	"math"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/valyala/fasthttp"
	"github.com/versity/versitygw/s3api"
	"github.com/versity/versitygw/s3api/middlewares"
	"golang.org/x/sync/singleflight"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/gateway/internal/contact"
	"github.com/claudefs/claudefs/gateway/s3/internal/budget"
	"github.com/claudefs/claudefs/gateway/s3/internal/keys"
	"github.com/claudefs/claudefs/gateway/s3/internal/transport"
	"github.com/claudefs/claudefs/internal/ctxtime"
	"github.com/claudefs/claudefs/vfs"
)

const (
	startOp = "start S3 gateway"
	// drainTimeout bounds how long Close waits for the requests in flight.
	drainTimeout = 10 * time.Second
	// stallTimeout is how long a client may pause within a request or a response.
	stallTimeout = time.Minute
	// maxExpiryInterval is the longest time between two searches for abandoned uploads.
	maxExpiryInterval = time.Hour
)

// Server is a running gateway.
type Server struct {
	cfg      Config
	ctx      context.Context // ends when the requests in flight must fail
	cancel   context.CancelFunc
	inFlight atomic.Int64 // requests
	memory   *budget.Budget
	keys     map[contact.Kind]*keys.Store // one cache, with the patience of each kind of request
	contact  *contact.Monitor
	observer *observer
	probes   singleflight.Group // health checks

	fs         *vfs.FS
	backend    *backend
	addr       net.Addr
	http       *transport.Server
	registered []prometheus.Collector
	expirer    sync.WaitGroup

	closeOnce sync.Once
	closeErr  error
}

// Start starts a gateway. ctx bounds only the start.
func Start(ctx context.Context, cfg Config) (*Server, error) {
	if err := cfg.check(); err != nil {
		return nil, err
	}
	if err := cfg.Client.RequireLevel(ctx, cfs.LevelObjects); err != nil {
		return nil, cfs.E(startOp, cfs.KindOf(err), err)
	}
	cfg.Logger = cmp.Or(cfg.Logger, slog.New(slog.DiscardHandler))
	cfg.UploadExpiry = cmp.Or(cfg.UploadExpiry, DefaultUploadExpiry)
	cfg.Client.ContinueAfterLosses()
	s := &Server{cfg: cfg, observer: newObserver(cfg.Logger)}
	s.ctx, s.cancel = context.WithCancel(context.Background())
	s.memory = budget.New(cfg.Memory() - cfg.Memory()/largeBufferShare)
	s.contact = contact.Start(cfg.Client, cfg.Logger)
	forReads := keys.New(s.ctx, cfg.Client, contact.ReadPatience, cfg.Logger)
	s.keys = map[contact.Kind]*keys.Store{contact.Read: forReads, contact.Change: forReads.WithPatience(contact.RefusalDelay)}
	for _, step := range []func(context.Context) error{s.openRoot, s.serve, s.registerMetrics} {
		if err := step(ctx); err != nil {
			return nil, errors.Join(err, s.Close(ctx))
		}
	}
	if !cfg.ReadOnly {
		s.expirer.Go(s.expireUploads)
	}
	return s, nil
}

func (s *Server) openRoot(ctx context.Context) (err error) {
	export := vfs.Export{Path: s.cfg.Root, ReadOnly: s.cfg.ReadOnly, Sync: true, Squash: vfs.SquashNone}
	if s.fs, err = vfs.New(ctx, s.cfg.Client, export); err == nil {
		s.backend = newBackend(s.fs, &s.cfg)
	}
	return err
}

// newRouter returns a handler for the requests that are signed for a region.
func (s *Server) newRouter(region string) (fasthttp.RequestHandler, error) {
	// versitygw looks up an access key without naming the request, so each patience needs a router.
	handlers := map[contact.Kind]fasthttp.RequestHandler{}
	for kind, store := range s.keys {
		handler, err := s.newRouterWith(region, store)
		if err != nil {
			return nil, err
		}
		handlers[kind] = handler
	}
	return func(rc *fasthttp.RequestCtx) { handlers[kindOf(rc)](rc) }, nil
}

func (s *Server) newRouterWith(region string, store *keys.Store) (fasthttp.RequestHandler, error) {
	options := []s3api.Option{
		s3api.WithQuiet(), s3api.WithHostStyle(s.cfg.Domain),
		s3api.WithMiddleware("/", s.health), s3api.WithMiddleware("/", s.admit),
		s3api.WithMiddleware("/", allowMissingLocation(region)),
		s3api.WithConcurrencyLimiter(0, math.MaxInt32), // Server.admit has the limit.
	}
	if s.cfg.ReadOnly {
		options = append(options, s3api.WithReadOnly())
	}
	// versitygw requires a root account. Its secret is never revealed, and request.authenticate
	// would reject it as well.
	root := middlewares.RootUserConfig{Access: rand.Text(), Secret: rand.Text()}
	api, err := s3api.New(s.backend, root, region, store, nil, nil, nil, s.observer, options...)
	if err != nil {
		return nil, cfs.E(startOp, cfs.Invalid, err)
	}
	router, err := routerOf(api)
	if err != nil {
		return nil, err
	}
	return router.Handler(), nil
}

func (s *Server) serve(ctx context.Context) error {
	handler, err := s.newRouter(cmp.Or(s.cfg.Region, DefaultRegion))
	if err != nil {
		return err
	}
	if s.cfg.Region == "" {
		regions := &anyRegion{newRouter: s.newRouter, fallback: handler, log: s.cfg.Logger, routers: map[string]fasthttp.RequestHandler{}}
		handler = regions.handle
	}
	listener := s.cfg.Listener
	if listener == nil {
		listener, err = new(net.ListenConfig).Listen(ctx, "tcp", cmp.Or(s.cfg.Listen, DefaultListen))
	}
	if err != nil {
		return cfs.E(startOp, cfs.Unavailable, err)
	}
	s.addr = listener.Addr()
	s.http = transport.Serve(listener, transport.Config{
		TLS: s.cfg.TLS, Handler: handler, Domain: s.cfg.Domain, StallTimeout: stallTimeout, IsProbe: s.isProbe,
		Context: s.ctx, Contact: s.contact, Logger: s.cfg.Logger,
	})
	return nil
}

// expireUploads removes abandoned multipart uploads until the server is closed.
func (s *Server) expireUploads() {
	for {
		n, err := s.backend.objects.ExpireUploads(s.ctx, time.Now().Add(-s.cfg.UploadExpiry))
		if n > 0 {
			s.cfg.Logger.Info("removed abandoned multipart uploads", "count", n)
		}
		if err != nil && s.ctx.Err() == nil {
			s.cfg.Logger.Warn("cannot remove abandoned multipart uploads", "err", err)
		}
		if ctxtime.Sleep(s.ctx, min(s.cfg.UploadExpiry, maxExpiryInterval)) != nil {
			return
		}
	}
}

// Addr returns the address on which the gateway listens.
func (s *Server) Addr() net.Addr { return s.addr }

// Close stops accepting requests and waits up to 10 seconds for those in flight. An upload that it
// has to break leaves nothing behind.
func (s *Server) Close(ctx context.Context) error {
	s.closeOnce.Do(func() {
		for _, c := range s.registered {
			s.cfg.Registerer.Unregister(c)
		}
		if s.http != nil {
			draining, cancel := context.WithTimeout(ctx, drainTimeout)
			defer cancel()
			s.http.Close(draining, s.cancel)
		}
		s.cancel()
		s.contact.Close()
		s.expirer.Wait()
		if s.fs != nil {
			s.backend.objects.Close()
			s.closeErr = s.fs.Close(ctx)
		}
	})
	return s.closeErr
}
