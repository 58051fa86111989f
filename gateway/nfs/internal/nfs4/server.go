package nfs4

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client"
	"github.com/claudefs/claudefs/gateway/nfs/internal/export"
	"github.com/claudefs/claudefs/gateway/nfs/internal/nfs4/proto"
	"github.com/claudefs/claudefs/gateway/nfs/internal/nfs4/state"
	"github.com/claudefs/claudefs/gateway/nfs/internal/observe"
	"github.com/claudefs/claudefs/gateway/nfs/internal/pnfs"
	"github.com/claudefs/claudefs/gateway/nfs/internal/records"
	"github.com/claudefs/claudefs/gateway/nfs/internal/rpc"
)

// DefaultLeaseTime is the default of Config.LeaseTime.
const DefaultLeaseTime = time.Minute

const (
	// maxAdvertisedLease bounds the lease time that clients are told, which makes them renew often.
	// An idle client learns of a restart only when it renews, and it must reclaim its locks before
	// the cluster ends the previous gateway's session.
	maxAdvertisedLease = 8 * time.Second
	// graceLeases is the longest grace period, in advertised lease times.
	graceLeases = 3

	// tickInterval is the period of the background tasks.
	tickInterval = 250 * time.Millisecond
	// maxReleases bounds the dead locks that are released at once.
	maxReleases = 16
)

// Config configures a Server.
type Config struct {
	Exports *export.Registry
	Client  *client.Client // of the exports
	// StateDir holds the client records. If it is empty, nothing can be reclaimed after a restart.
	StateDir string
	// Records, if set, holds them instead, for a service whose locks last for cfs.ServiceGrace.
	Records *records.Set
	// LeaseTime is how long a silent client keeps its state. Zero means DefaultLeaseTime.
	LeaseTime time.Duration
	// Devices are the data servers. Nil disables pNFS.
	Devices  *pnfs.Devices
	Observer *observe.Observer
	Logger   *slog.Logger
	// Now is the clock of leases and layouts. Nil means time.Now.
	Now func() time.Time
}

// Server serves the NFSv4 program. It is an rpc.Handler and a prometheus.Collector.
type Server struct {
	cfg        Config
	lease      time.Duration // as advertised
	table      *state.Table
	records    *recorder
	lastPseudo atomic.Pointer[pseudoFS]
	attrs      attrTable
	waiters    lockWaiters
	observed   *observe.Protocol
	metrics    metrics

	ctx    context.Context // of background work
	cancel context.CancelFunc
	wg     sync.WaitGroup
}

// New returns a server, which the caller closes after the RPC server. ctx bounds only the call.
func New(ctx context.Context, cfg Config) (*Server, error) {
	cfg.LeaseTime = cmp.Or(cfg.LeaseTime, DefaultLeaseTime)
	if cfg.LeaseTime < time.Second {
		return nil, cfs.Errorf("nfs", cfs.Usage, "invalid lease time %v: must be at least 1s", cfg.LeaseTime)
	}
	if cfg.Now == nil {
		cfg.Now = time.Now
	}
	recorder, reclaimers, err := openRecorder(ctx, &cfg)
	if err != nil {
		return nil, err
	}
	s := &Server{
		cfg: cfg, lease: min(cfg.LeaseTime, maxAdvertisedLease).Truncate(time.Second), records: recorder,
		attrs: newAttrTable(), metrics: newMetrics(),
		waiters: lockWaiters{waiting: map[waiterKey]*lockWaiter{}, wake: make(chan struct{}, 1)},
	}
	s.lastPseudo.Store(newPseudoFS(cfg.Exports.Table(), cfg.Now().UnixNano()))
	grace := graceLeases * s.lease
	if cfg.Records != nil {
		grace = cfs.ServiceGrace
	}
	s.table = state.New(state.Config{
		Now: cfg.Now, ClusterSession: cfg.Client.Session, Lease: cfg.LeaseTime, Records: reclaimers, Grace: grace,
	})
	cfg.Client.WatchLocks(s.table.RevokeOwner)
	s.observed = cfg.Observer.Protocol("nfs4", Operations())
	s.ctx, s.cancel = context.WithCancel(context.Background())
	s.repeat(nil, s.expire)
	s.repeat(nil, func() { _ = s.records.sync(s.ctx, s.table) }) // It logs a failure.
	s.repeat(nil, func() { s.release(s.ctx, s.table.TakeDeadLocks()) })
	s.repeat(s.waiters.wake, s.notifyWaiters)
	return s, nil
}

// Close stops the background work. Locks and client records stay, so that clients can reclaim their
// state from the next server.
func (s *Server) Close() {
	s.cancel()
	s.wg.Wait()
	s.table.ReleaseFiles()
}

// ServeRPC implements rpc.Handler.
func (s *Server) ServeRPC(ctx context.Context, call *rpc.Call) error {
	switch {
	case call.Proc == proto.ProcNull:
		return nil
	case call.Proc != proto.ProcCompound || call.Conn == nil:
		return rpc.ErrProcUnavail
	}
	pseudo := s.currentPseudoFS()
	c := &compound{Server: s, exports: pseudo.exports, pseudo: pseudo, call: call, args: &call.Args, res: &call.Reply, received: time.Now()}
	return c.run(ctx)
}

// repeat runs a task in the background on every tick, and whenever wake is ready.
func (s *Server) repeat(wake <-chan struct{}, task func()) {
	s.wg.Go(func() {
		tick := time.NewTicker(tickInterval)
		defer tick.Stop()
		for {
			select {
			case <-s.ctx.Done():
				return
			case <-tick.C:
			case <-wake:
			}
			task()
		}
	})
}

// expire ends leases, the grace period and old layouts.
func (s *Server) expire() {
	for _, name := range s.table.Expire() {
		s.metrics.expired.Inc()
		s.cfg.Logger.Warn("NFSv4 client's lease expired; its opens and locks are released", "client", name)
	}
	s.sendRecalls(s.table.RecallOlder(pnfs.CapabilityTTL/2, maxRecallsPerTick))
}

// release removes dead locks from the cluster. The table offers those that fail again.
func (s *Server) release(ctx context.Context, locks []*state.Lock) {
	if len(locks) == 0 {
		return
	}
	var g errgroup.Group
	g.SetLimit(maxReleases)
	for _, l := range locks {
		g.Go(func() error {
			err := s.cfg.Client.ReleaseOwner(ctx, l.Ino, cfs.LockPosix, l.Owner)
			s.table.Released(l, err == nil)
			return err
		})
	}
	if err := g.Wait(); err != nil && !errors.Is(ctx.Err(), context.Canceled) {
		s.cfg.Logger.Warn("failed to release an NFSv4 lock; retrying", "err", err)
	}
	s.waiters.poke()
}
