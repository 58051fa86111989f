package nfscmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client"
	"github.com/claudefs/claudefs/cmd/internal/clientcmd"
	"github.com/claudefs/claudefs/gateway/nfs"
	"github.com/claudefs/claudefs/internal/resolver"
	"github.com/claudefs/claudefs/pki"
)

const (
	protocol = "nfs"
	// abortTimeout bounds the end of the session after a failed start.
	abortTimeout = 2 * time.Second
	// retryInterval separates the attempts of Keep.
	retryInterval = time.Second
	// attemptTimeout bounds one attempt of Keep, and a reload.
	attemptTimeout = 30 * time.Second
	// keepCloseTimeout bounds the shutdown in Keep. It is short because the rest of the cluster may
	// be stopping too, and NFS clients send uncommitted writes again.
	keepCloseTimeout = 5 * time.Second
)

// Host is what the surrounding process provides to a gateway.
type Host struct {
	clientcmd.Host
	// StateDir holds the records of NFS clients that may reclaim locks, unless there is a service.
	StateDir string
}

// server is an NFS server, or a failover that runs one at times.
type server interface {
	SetExports(context.Context, exportList) error
	Healthy() error
	Close(context.Context) error
}

// Gateway is a running NFS gateway.
type Gateway struct {
	// Client is a session that lasts as long as the gateway.
	Client     *client.Client
	server     server
	stopHealth func() // nil without --health
}

// Start connects to the cluster and serves the exports. With a service, it serves them only while
// this machine has the floating address. ctx bounds only the start.
func (f *Flags) Start(ctx context.Context, h Host) (*Gateway, error) {
	c, err := f.connect(ctx, h, f.service != "")
	if err != nil {
		return nil, err
	}
	g := &Gateway{Client: c}
	if f.service != "" {
		err = f.startFailover(ctx, g, h)
	} else {
		g.server, err = f.serve(ctx, c, h, f.exports, nfs.Config{StateDir: h.StateDir})
	}
	if err == nil {
		err = f.serveHealth(ctx, g, h.Client.Logger)
	}
	if err != nil {
		abort(ctx, g.Close)
		return nil, err
	}
	return g, nil
}

// abort undoes a failed start. Nothing has been written, and the session expires by itself.
func abort(ctx context.Context, stop func(context.Context) error) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), abortTimeout)
	defer cancel()
	_ = stop(ctx)
}

// connect opens a session, for a server or for a standby.
func (f *Flags) connect(ctx context.Context, h Host, standby bool) (*client.Client, error) {
	// Reclaiming locks needs the same name after a restart, and different ones for two gateways.
	h.Client.Name = pki.ThisMachine() + ":" + protocol + "@" + f.Listen()
	if standby {
		h.Client.Name += " (standby)"
	}
	h.Client.NoExclusiveLeases = true
	return client.New(ctx, h.Client)
}

// announcedServer is an NFS server that the cluster lists, and whose metrics the host serves.
type announcedServer struct {
	*nfs.Server
	unregister func()
}

// SetExports implements server.
func (s announcedServer) SetExports(ctx context.Context, list exportList) error {
	return s.Server.SetExports(ctx, list.exports())
}

// Close implements server.
func (s announcedServer) Close(ctx context.Context) error {
	// The next server registers the same names. This comes first, because a registry is identified by
	// its metrics, which the server removes when it closes.
	s.unregister()
	return s.Server.Close(ctx)
}

// serve starts a server on a client. It completes cfg, which says where the records are.
func (f *Flags) serve(ctx context.Context, c *client.Client, h Host, exports exportList, cfg nfs.Config) (_ server, err error) {
	if cfg.Key, err = c.GatewayKey(ctx, protocol); err != nil {
		return nil, err
	}
	host, err := f.advertisedHost(ctx, c.Servers())
	if err != nil {
		return nil, err
	}
	reg := prometheus.NewRegistry()
	c.Stats().Register(reg)
	cfg.Client, cfg.Exports, cfg.Listen, cfg.Portmap = c, exports.exports(), f.Listen(), f.portmap.enabled(f.listen.port)
	cfg.MemoryBytes, cfg.LeaseTime, cfg.Registerer, cfg.Logger = f.MemoryBytes(), f.leaseTime, reg, h.Client.Logger
	if f.pnfs {
		cfg.Gateways = c.Gateways
	}
	started, err := nfs.Start(ctx, cfg)
	if errors.Is(err, cfs.NotFound) {
		return nil, fmt.Errorf("%w; an export is a directory of the cluster, so create it through a mount", err)
	} else if err != nil {
		return nil, err
	}
	if err := h.Registerer.Register(reg); err != nil {
		abort(ctx, started.Close)
		return nil, cfs.E("register the NFS metrics", cfs.Invalid, err)
	}
	s := announcedServer{started, func() { h.Registerer.Unregister(reg) }}
	addr, err := h.Announce(ctx, c, protocol, host, cmp.Or(f.advertise.port, started.Addr().(*net.TCPAddr).Port))
	if err != nil {
		abort(ctx, s.Close)
		return nil, err
	}
	cfg.Logger.Info("serving NFS", "listen", started.Addr().String(), "advertise", addr, "exports", exports.String())
	return s, nil
}

// advertisedHost returns the IP address at which clients reach the gateway. pNFS layouts cannot
// carry host names.
func (f *Flags) advertisedHost(ctx context.Context, servers []string) (string, error) {
	if host := cmp.Or(f.advertise.host, f.listen.host); !clientcmd.IsWildcard(host) {
		addr, err := resolver.ListenAddr(ctx, host)
		if err != nil {
			return "", cfs.E("resolve the NFS address", cfs.Unavailable, err)
		}
		return addr.String(), nil
	}
	return clientcmd.LocalAddress(ctx, servers), nil
}

// Close stops serving, commits buffered writes and closes the client. Locks stay until the session
// expires, so that their owners can reclaim them from the next process.
func (g *Gateway) Close(ctx context.Context) (err error) {
	if g.stopHealth != nil {
		g.stopHealth()
	}
	if g.server != nil {
		err = g.server.Close(ctx)
	}
	return errors.Join(err, g.Client.Detach(ctx))
}

// Keep runs a gateway from when there is an export until ctx ends.
func (f *Flags) Keep(ctx context.Context, log *slog.Logger, host func() Host) {
	g := f.awaitStart(ctx, log, host)
	if g == nil {
		return
	}
	f.ServeReloads(ctx, g, log)
	closing, cancel := context.WithTimeout(context.WithoutCancel(ctx), keepCloseTimeout)
	defer cancel()
	if err := g.Close(closing); err != nil {
		log.Warn("the NFS gateway did not stop cleanly", "err", err)
	}
}

// awaitStart returns a running gateway, or nil if ctx ends. It retries and logs each new cause,
// because a server starts before its cluster has a leader and before any exported directory exists.
func (f *Flags) awaitStart(ctx context.Context, log *slog.Logger, host func() Host) *Gateway {
	for lastCause := ""; ; {
		var retry <-chan time.Time
		if f.Enabled() {
			attempt, cancel := context.WithTimeout(ctx, attemptTimeout)
			g, err := f.Start(attempt, host())
			if cancel(); err == nil {
				return g
			}
			if cause := err.Error(); cause != lastCause && ctx.Err() == nil {
				log.Warn("cannot start the NFS gateway; retrying", "err", err)
				lastCause = cause
			}
			retry = time.After(retryInterval)
		}
		select {
		case <-ctx.Done():
			return nil
		case <-f.reloader.Requests:
			f.reload(ctx, nil, log)
		case <-retry:
		}
	}
}
