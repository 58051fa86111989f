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
	// StateDir holds the records of NFS clients that may reclaim locks.
	StateDir string
}

// Gateway is a running NFS gateway with its own session.
type Gateway struct {
	Client     *client.Client
	server     *nfs.Server
	stopHealth func() // nil without --health
}

// Start connects to the cluster and serves the exports. ctx bounds only the start.
func (f *Flags) Start(ctx context.Context, h Host) (*Gateway, error) {
	// Reclaiming locks needs the same name after a restart, and different ones for two gateways.
	h.Client.Name = pki.ThisMachine() + ":" + protocol + "@" + f.Listen()
	h.Client.NoExclusiveLeases = true
	c, err := client.New(ctx, h.Client)
	if err != nil {
		return nil, err
	}
	g := &Gateway{Client: c}
	if err := f.serve(ctx, g, h); err != nil {
		closing, cancel := context.WithTimeout(context.WithoutCancel(ctx), abortTimeout)
		defer cancel()
		_ = g.Close(closing) // Nothing has been written, and the session expires by itself.
		return nil, err
	}
	return g, nil
}

func (f *Flags) serve(ctx context.Context, g *Gateway, h Host) error {
	key, err := g.Client.GatewayKey(ctx, protocol)
	if err != nil {
		return err
	}
	host, err := f.advertisedHost(ctx, g.Client.Servers())
	if err != nil {
		return err
	}
	reg, log := prometheus.NewRegistry(), h.Client.Logger
	g.Client.Stats().Register(reg)
	cfg := nfs.Config{
		Client: g.Client, Key: key, Exports: f.exports.exports(), Listen: f.Listen(),
		Portmap: f.portmap.enabled(f.listen.port), StateDir: h.StateDir, MemoryBytes: f.MemoryBytes(),
		LeaseTime: f.leaseTime, Registerer: reg, Logger: log,
	}
	if f.pnfs {
		cfg.Gateways = g.Client.Gateways
	}
	if g.server, err = nfs.Start(ctx, cfg); errors.Is(err, cfs.NotFound) {
		return fmt.Errorf("%w; an export is a directory of the cluster, so create it through a mount", err)
	} else if err != nil {
		return err
	}
	if err := f.serveHealth(ctx, g, log); err != nil {
		return err
	}
	if err := h.Registerer.Register(reg); err != nil {
		return cfs.E("register the NFS metrics", cfs.Invalid, err)
	}
	port := cmp.Or(f.advertise.port, g.server.Addr().(*net.TCPAddr).Port)
	addr, err := h.Announce(ctx, g.Client, protocol, host, port)
	if err != nil {
		h.Registerer.Unregister(reg) // The next attempt registers the same names.
		return err
	}
	log.Info("serving NFS", "listen", g.server.Addr().String(), "advertise", addr, "exports", f.exports.String())
	return nil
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
