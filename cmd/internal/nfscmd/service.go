package nfscmd

import (
	"context"
	"errors"
	"net/netip"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client"
	"github.com/claudefs/claudefs/cmd/internal/cli"
	"github.com/claudefs/claudefs/gateway/nfs"
)

// startFailover makes g follow the floating address of --service.
func (f *Flags) startFailover(ctx context.Context, g *Gateway, h Host) error {
	addr, err := netip.ParseAddr(f.listen.host)
	if err != nil {
		return err
	}
	// A standby with the wrong certificate must fail now, not when it is needed.
	err = g.Client.CheckService(ctx, f.service)
	if errors.Is(err, cfs.Permission) {
		return cli.Usage("--"+f.prefix+"service", "%v", err) // A restart would not help.
	} else if err != nil {
		return err
	}
	fo := &failover{
		hasAddress: func() (bool, error) { return isLocalAddress(addr) }, inContact: g.Client.SessionLive,
		start: func(ctx context.Context, exports exportList, from cfs.SessionID) (serviceInstance, cfs.SessionID, error) {
			h := h
			h.Client.Servers = g.Client.Servers() // Those of the start may have been replaced since.
			return f.takeService(ctx, h, exports, from)
		},
		exports: f.exports, log: h.Client.Logger.With("service", f.service),
	}
	fo.log.Info("waiting for the floating address", "address", addr)
	fo.begin()
	g.server = fo
	return nil
}

// serviceServer is a server with its own session, which holds a service.
type serviceServer struct {
	server
	*client.Service
	client *client.Client
}

// Close implements server. The locks stay with the session, for the service's next gateway.
func (s serviceServer) Close(ctx context.Context) error {
	return errors.Join(s.server.Close(ctx), s.client.Detach(ctx))
}

// takeService is failover.start. The session is new, because only a later one can reclaim locks.
func (f *Flags) takeService(ctx context.Context, h Host, exports exportList, from cfs.SessionID) (serviceInstance, cfs.SessionID, error) {
	c, err := f.connect(ctx, h, false)
	if err != nil {
		return nil, 0, err
	}
	service, err := c.TakeService(ctx, f.service, from)
	if err != nil {
		abort(ctx, c.Detach)
		return nil, 0, err
	}
	s, err := f.serve(ctx, c, h, exports, nfs.Config{Service: service})
	if err != nil {
		abort(ctx, c.Detach)
		return nil, c.Session(), err
	}
	return serviceServer{s, service, c}, c.Session(), nil
}
