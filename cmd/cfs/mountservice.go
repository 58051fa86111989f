package main

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"os"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client"
	"github.com/claudefs/claudefs/cmd/internal/cli"
	"github.com/claudefs/claudefs/cmd/internal/clientcmd"
	"github.com/claudefs/claudefs/fuse"
	"github.com/claudefs/claudefs/fuse/filecache"
	"github.com/claudefs/claudefs/identity"
	"github.com/claudefs/claudefs/internal/optrace"
	"github.com/claudefs/claudefs/internal/scrape"
	"github.com/claudefs/claudefs/internal/sysmon"
	"github.com/claudefs/claudefs/pki"
	"github.com/claudefs/claudefs/wire"
)

// mountService is the state of the process that serves a mount.
type mountService struct {
	*mountFlags
	point  string
	log    *slog.Logger
	traces *optrace.Recorder
	lock   *mountLock

	// These are replaced if the process resumes the mount after a failed takeover.
	reg          *prometheus.Registry
	metricsPort  net.Listener
	stopMetrics  func()
	stopRenewing func()
	client       *client.Client
	files        *filecache.Cache
	server       *fuse.Server
}

// serve mounts or takes over the mount, and serves it until it is unmounted, ctx ends or another
// process takes it over. Except in the last case, it then commits all dirty data.
func (f *mountFlags) serve(ctx context.Context, point string, log *slog.Logger, rep *reporter) error {
	tuneRuntime()
	go sysmon.Relax(ctx, log)
	m := &mountService{mountFlags: f, point: point, log: log}
	if f.trace {
		m.traces = optrace.New(0, clientcmd.RecentTraces)
	}
	go cli.PauseBySignal(ctx, m.traces.Pause)
	defer m.closeResources()
	start := m.mount
	if f.takeover {
		start = m.takeOver
	}
	err := start(ctx)
	if err == nil {
		err = m.run(ctx, rep)
	}
	m.closeCache()
	if m.client != nil {
		if flushErr := closeClient(ctx, m.client, m.server, m.lock, log); flushErr != nil {
			err = errors.Join(err, cfs.Errorf("final flush", cfs.KindOf(flushErr), "data may be lost: %w", flushErr))
		}
	}
	if m.server != nil {
		err = errors.Join(err, m.server.Close())
	}
	if m.lock != nil {
		m.lock.release(err)
	}
	return err
}

// mount connects to the cluster and mounts it.
func (m *mountService) mount(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, m.timeout)
	defer cancel()
	err := m.listenMetrics()
	if err == nil {
		err = m.connect(ctx, nil)
	}
	if err == nil {
		m.options.Root, err = fuse.FindRoot(ctx, m.client, m.path)
	}
	if err == nil {
		err = m.openCache()
	}
	if err == nil {
		m.server, err = fuse.Mount(m.fuseConfig())
	}
	if err != nil {
		return err
	}
	m.point = m.server.Mountpoint()
	if m.lock, err = lockMount(m.point); err != nil {
		return errors.Join(err, m.server.Unmount())
	}
	m.log.Info("mounted", "mountpoint", m.point, "cluster", m.client.ClusterID())
	return nil
}

func (m *mountService) listenMetrics() (err error) {
	if m.metrics != "" {
		m.metricsPort, err = wire.Listen(m.metrics)
	}
	return err
}

// connect creates the client and serves the metrics. If resume is set, it continues that session.
func (m *mountService) connect(ctx context.Context, resume []byte) error {
	m.reg = prometheus.NewRegistry()
	o := &m.options
	cl, err := client.New(ctx, client.Config{
		Servers: m.servers, ClusterID: m.clusterID, TLS: identity.TLS(m.store), Resume: resume,
		Name: pki.ThisMachine() + ":" + m.point, CacheTTL: m.cacheTTL, Strict: o.Strict,
		MemoryBytes: clientcmd.DirtyBytes(), ReadBytes: int64(m.readMemory),
		NoAtime: o.NoAtime || o.ReadOnly, WriteBehind: !m.syncNames && !o.Sync && !o.DirSync,
		NoHedge: os.Getenv(noHedgeEnv) != "", BlockThreads: true, RecoveryDir: recoveryDir(m.recoveryDir),
		Logger: m.log.With("part", "client"), WireMetrics: wire.NewMetrics(m.reg), Traces: m.traces,
	})
	if err != nil {
		return explainConnect(err)
	}
	m.client = cl
	cl.Stats().Register(m.reg)
	if m.metricsPort != nil {
		server := scrape.Server{Registry: m.reg, TLS: cl.TLS(), Logger: m.log.With("part", "metrics")}
		m.stopMetrics = server.Serve(m.metricsPort)
	}
	renewing, stop := context.WithCancel(context.WithoutCancel(ctx))
	m.stopRenewing = stop
	go clientcmd.KeepIdentity(renewing, m.store, cl.Servers, m.log)
	return nil
}

func (m *mountService) fuseConfig() fuse.Config {
	return fuse.Config{
		Mountpoint: m.point, Source: m.source, Options: m.options, Client: m.client,
		Cache: m.files, WritePassthrough: m.cache.write, Transport: m.transport,
		RequestBytes: requestBytes(), Logger: m.log.With("part", "fuse"), Metrics: fuse.NewMetrics(m.reg),
	}
}

func (m *mountService) openCache() (err error) {
	m.files, err = m.cache.open(m.client.ClusterID(), m.log, m.reg)
	return err
}

func (m *mountService) closeCache() {
	if m.files != nil {
		_ = m.files.Close() // It only releases the directory's lock.
		m.files = nil
	}
}

// closeResources releases the cache directory and the metrics port, and stops renewing the
// certificate.
func (m *mountService) closeResources() {
	m.closeCache()
	for _, stop := range []*func(){&m.stopRenewing, &m.stopMetrics} {
		if *stop != nil {
			(*stop)()
			*stop = nil
		}
	}
	if m.metricsPort != nil {
		_ = m.metricsPort.Close() // The metrics server may have closed it.
		m.metricsPort = nil
	}
}

// run reports the start, and serves the mount until it is gone or belongs to another process.
func (m *mountService) run(ctx context.Context, rep *reporter) error {
	listener := m.listenForTakeovers()
	defer listener.Close()
	rep.tell(nil)
	// The check is empty on purpose. Any request could wait for the cluster, and a watchdog that
	// killed the mount during an outage would lose its dirty data. It runs until the process exits.
	cli.NotifyReady(ctx, m.log, func(context.Context) error { return nil })
	for departed := m.server.Departed(); ; {
		select {
		case <-m.server.Done():
			return nil
		case <-departed:
			// The unmount waits for the dirty data, but not for the remaining users.
			m.lock.release(errors.Join(m.server.Flush(ctx), m.client.Flush(ctx)))
			m.lock, departed = nil, nil
		case <-ctx.Done():
			m.log.Info("stopping", "mountpoint", m.point)
			return m.server.Unmount()
		case next := <-listener.Successors():
			if departed == nil {
				next.Refuse(errors.New("the file system was unmounted"))
				continue
			}
			if err := m.handOver(ctx, next); err != nil || m.server == nil {
				return err
			}
			departed = m.server.Departed()
		}
	}
}

// closeClient commits the dirty data and ends the session. After an unmount it waits for the
// cluster indefinitely, as write(2) would; once ctx ends, it waits for at most CloseTimeout more.
func closeClient(ctx context.Context, cl *client.Client, srv *fuse.Server, lock *mountLock, log *slog.Logger) error {
	closing, cancel := context.WithCancel(context.WithoutCancel(ctx))
	defer cancel()
	startTimeout := func() { time.AfterFunc(clientcmd.CloseTimeout, cancel) }
	if srv == nil || !unmounted(srv) {
		startTimeout()
		return cl.Close(closing)
	}
	defer context.AfterFunc(ctx, startTimeout)()
	flushErr := cl.Flush(closing)
	if flushErr == nil && lock != nil {
		lock.write(committedMarker)
	}
	startTimeout()
	if err := cl.Close(closing); err != nil && flushErr == nil {
		log.Warn("all data is committed, but the leases were not returned; they expire with the session", "err", err)
	}
	return flushErr
}

// unmounted reports whether the kernel has ended the connection, so that no more writes can arrive.
func unmounted(srv *fuse.Server) bool {
	select {
	case <-srv.Done():
		return true
	default:
		return false
	}
}
