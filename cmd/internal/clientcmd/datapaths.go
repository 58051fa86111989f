package clientcmd

import (
	"cmp"
	"context"
	"net"
	"net/netip"
	"slices"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/resolver"
	"github.com/claudefs/claudefs/wire"
	"github.com/claudefs/claudefs/wire/wirepb"
)

// sampledServers bounds the servers whose paths stand for the cluster's.
const sampledServers = 3

// DataRoute says through which of this machine's interfaces file data goes.
type DataRoute struct {
	Paths []wire.DataPath
	// Given is the path to the first of the given servers that is on another machine, if any.
	Given []wire.DataPath
}

// Named reports whether the data takes networks that the administrator has named.
func (r DataRoute) Named() bool {
	return len(r.Paths) > 0 && !slices.ContainsFunc(r.Paths, func(p wire.DataPath) bool { return !p.Named })
}

// Diverted reports whether the data avoids the interface of the given servers, although nobody has
// chosen another one.
func (r DataRoute) Diverted() bool {
	elsewhere := func(p wire.DataPath) bool { return !p.Named && p.Local != r.Given[0].Local }
	return len(r.Given) > 0 && slices.ContainsFunc(r.Paths, elsewhere)
}

// PlainDataRoute returns the route that data would take to the servers' main addresses. It sends
// nothing to them.
func PlainDataRoute(ctx context.Context, given, mainAddrs []string) DataRoute {
	return DataRoute{Paths: routesTo(ctx, mainAddrs, sampledServers), Given: routesTo(ctx, given, 1)}
}

// routesTo returns the paths to the first few addresses that are on other machines.
func routesTo(ctx context.Context, addrs []string, limit int) (paths []wire.DataPath) {
	for _, addr := range addrs[:min(len(addrs), limit+1)] {
		// Connecting a UDP socket selects a route and sends nothing.
		socket, err := resolver.Dial(ctx, new(net.Dialer), "udp", addr)
		if err != nil {
			continue
		}
		local, remote := ipOf(socket.LocalAddr()), ipOf(socket.RemoteAddr())
		_ = socket.Close()
		if local != remote && !remote.IsLoopback() && len(paths) < limit {
			paths = append(paths, wire.DataPath{Local: local, Remote: addr})
		}
	}
	return paths
}

func ipOf(a net.Addr) netip.Addr { return a.(*net.UDPAddr).AddrPort().Addr().Unmap() }

// FindDataRoute connects to a few of the cluster's servers, as a client with the given ones would.
func FindDataRoute(ctx context.Context, dial wire.DialConfig, given []string) (DataRoute, error) {
	pool := wire.NewPool(dial, 1)
	defer pool.Close()
	var status wirepb.StatusReply
	var err error
	for _, addr := range given {
		if _, err = pool.Call(ctx, addr, wire.OpStatus, &wirepb.StatusRequest{Brief: true}, nil, &status, nil); err == nil {
			break
		}
	}
	var route DataRoute
	var own []wire.DataPath // to a server on this machine
	sampled := 0
	for _, n := range status.GetMap().GetNodes() {
		if cfs.State(n.State) != cfs.StateUp || sampled == sampledServers {
			continue
		}
		paths, pathErr := pool.DataPaths(ctx, n.Addr)
		switch {
		case pathErr != nil:
			err = cmp.Or(err, pathErr)
		case dial.Network == nil && isLocal(ctx, paths[0].Remote):
			own = paths
			continue
		}
		route.Paths = append(route.Paths, paths...)
		sampled++
	}
	if len(route.Paths) == 0 {
		if len(own) == 0 {
			return route, cmp.Or[error](err, cfs.Errorf("", cfs.Unavailable, "no server is up"))
		}
		return DataRoute{Paths: own}, nil
	}
	if dial.Network == nil {
		route.Given = routesTo(ctx, given, 1)
	}
	return route, nil
}

func isLocal(ctx context.Context, addr string) bool {
	return len(routesTo(ctx, []string{addr}, 1)) == 0
}
