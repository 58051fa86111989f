package nfs

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"net"
	"slices"
	"sync"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/gateway/internal/contact"
	"github.com/claudefs/claudefs/gateway/nfs/internal/export"
	"github.com/claudefs/claudefs/gateway/nfs/internal/mount"
	"github.com/claudefs/claudefs/gateway/nfs/internal/nfs3"
	"github.com/claudefs/claudefs/gateway/nfs/internal/nlm"
	"github.com/claudefs/claudefs/gateway/nfs/internal/observe"
	"github.com/claudefs/claudefs/gateway/nfs/internal/pnfs"
	"github.com/claudefs/claudefs/gateway/nfs/internal/records"
	"github.com/claudefs/claudefs/gateway/nfs/internal/rpc"
)

// drainTimeout bounds how long Close waits for the calls in flight.
const drainTimeout = 5 * time.Second

// Server is a running gateway.
type Server struct {
	cfg      Config
	listener net.Listener
	exports  *export.Registry
	observer *observe.Observer
	contact  *contact.Monitor
	rpc      *rpc.Server
	nfs3     *nfs3.Server
	nlm      *nlm.Server
	records  []string // of the service, at the start

	mu      sync.Mutex
	closers []func(context.Context) error // run in reverse order
}

// Start starts a gateway. ctx bounds only the start. At least one exported directory must exist.
// The others are served as soon as they do.
func Start(ctx context.Context, cfg Config) (*Server, error) {
	if err := cfg.check(); err != nil {
		return nil, err
	}
	cfg.Logger = cmp.Or(cfg.Logger, slog.New(slog.DiscardHandler))
	cfg.Client.ContinueAfterLosses()
	s := &Server{cfg: cfg, observer: observe.New(cfg.Client.Traces(), cfg.Logger)}
	for _, step := range []func(context.Context) error{
		s.openExports, s.loadRecords, s.listen, s.addPrograms, s.addNFS4, s.addLockManager, s.registerMetrics, s.serve, s.publish,
	} {
		if err := step(ctx); err != nil {
			return nil, errors.Join(err, s.Close(ctx))
		}
	}
	return s, nil
}

// onClose adds a function that Close runs before those added earlier.
func (s *Server) onClose(f func(context.Context) error) { s.closers = append(s.closers, f) }

// onStop is like onClose, for a function that cannot fail.
func (s *Server) onStop(f func()) { s.onClose(func(context.Context) error { f(); return nil }) }

func exportConfigs(exports []Export) []export.Config {
	configs := make([]export.Config, len(exports))
	for i, e := range exports {
		configs[i] = export.Config(e)
	}
	return configs
}

func (s *Server) openExports(ctx context.Context) (err error) {
	if s.exports, err = export.Open(ctx, s.cfg.Client, s.cfg.Key, exportConfigs(s.cfg.Exports), s.cfg.Logger); err == nil {
		s.onClose(s.exports.Close)
	}
	return err
}

func (s *Server) loadRecords(ctx context.Context) (err error) {
	if s.cfg.Service != nil {
		s.records, err = s.cfg.Service.Records(ctx)
	}
	return err
}

// recordSet returns the service's records with a prefix, or nil if the gateway has no service.
func (s *Server) recordSet(prefix string) *records.Set {
	if s.cfg.Service == nil {
		return nil
	}
	return records.NewSet(s.cfg.Service, s.records, prefix)
}

func (s *Server) listen(ctx context.Context) (err error) {
	if s.listener = s.cfg.Listener; s.listener == nil {
		s.listener, err = new(net.ListenConfig).Listen(ctx, "tcp", cmp.Or(s.cfg.Listen, DefaultListen))
	}
	if err != nil {
		return cfs.E("start NFS gateway", cfs.Unavailable, err)
	}
	s.onStop(func() { _ = s.listener.Close() }) // The RPC server may have closed it.
	s.contact = contact.Start(s.cfg.Client, s.cfg.Logger)
	s.onStop(s.contact.Close)
	s.rpc = rpc.NewServer(rpc.Config{MemoryBytes: s.cfg.MemoryBytes, Contact: s.contact, Logger: s.cfg.Logger})
	s.onStop(s.rpc.Close)
	return nil
}

// addPrograms creates the servers of the protocols.
func (s *Server) addPrograms(context.Context) error {
	s.nfs3 = nfs3.New(nfs3.Config{
		Client: s.cfg.Client, Exports: s.exports, Observer: s.observer,
		Capability: pnfs.NewChecker(s.exports, time.Now).Check,
	})
	s.rpc.Register(nfs3.Program, nfs3.Version, s.nfs3)
	s.rpc.Register(nfs3.ACLProgram, nfs3.Version, s.nfs3.ACL())
	s.rpc.Register(mount.Program, mount.Version, mount.New(s.exports, s.observer))
	return nil
}

func (s *Server) serve(context.Context) error {
	s.rpc.Serve(s.listener)
	s.onClose(func(ctx context.Context) error {
		ctx, cancel := context.WithTimeout(ctx, drainTimeout)
		defer cancel()
		s.rpc.Shutdown(ctx)
		return nil
	})
	return nil
}

// SetExports replaces the exports, and resolves their paths again. Clients keep their connections,
// open files and locks. The list may be empty, and its directories may be missing. After an error,
// the previous exports still apply.
func (s *Server) SetExports(ctx context.Context, exports []Export) error {
	return s.exports.Set(ctx, exportConfigs(exports))
}

// Healthy returns an error while the gateway tells its clients to retry, because it cannot reach
// the cluster. It sends no request.
func (s *Server) Healthy() error { return s.contact.Err() }

// Addr returns the address on which the gateway listens.
func (s *Server) Addr() net.Addr { return s.listener.Addr() }

// Close answers the calls in flight, closes all connections and commits buffered writes. It leaves
// the clients' locks with the session of Config.Client.
func (s *Server) Close(ctx context.Context) (err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, f := range slices.Backward(s.closers) {
		err = errors.Join(err, f(ctx))
	}
	s.closers = nil
	return err
}
