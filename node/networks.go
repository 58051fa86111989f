package node

import (
	"net"
	"net/netip"
	"os"
	"slices"
	"sync"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/wire"
	"github.com/claudefs/claudefs/wire/wirepb"
)

// addrRefresh is how long the machine's addresses are cached. An interface may come up late.
const addrRefresh = time.Second

func (c *Config) checkNetworks() error {
	_, err := c.parseNetworks()
	return err
}

func (c *Config) parseNetworks() (networks []netip.Prefix, err error) {
	const op = "--networks"
	if len(c.Networks) > wire.MaxNetworks {
		return nil, cfs.Errorf(op, cfs.Usage, "%d given, want at most %d", len(c.Networks), wire.MaxNetworks)
	}
	for _, text := range c.Networks {
		network, err := netip.ParsePrefix(text)
		if err != nil {
			return nil, cfs.Errorf(op, cfs.Usage, "invalid network %q: want an address with a prefix length, such as 10.1.0.0/16", text)
		}
		if i := slices.IndexFunc(networks, network.Overlaps); i >= 0 {
			return nil, cfs.Errorf(op, cfs.Usage, "%s overlaps %s: each interface needs a subnet of its own", text, c.Networks[i])
		}
		networks = append(networks, network.Masked())
	}
	if host, _, err := net.SplitHostPort(c.Listen); err == nil && len(networks) > 0 && !isWildcard(host) {
		return nil, cfs.Errorf(op, cfs.Usage, "the server listens only on %s: pass --listen with the host 0.0.0.0, and --advertise for that address", host)
	}
	return networks, nil
}

// ownRoute lists this server's addresses for its hellos. It is safe for concurrent use.
type ownRoute struct {
	host     wire.Network
	networks []netip.Prefix
	port     uint16
	base     wire.Route // without paths

	mu      sync.Mutex
	checked time.Time
	// addrs has an address for each network, or the zero one. An address stays if its interface loses
	// it, so that the other servers report the path as failed.
	addrs []netip.Addr
	route *wire.Route
}

func (n *Node) newOwnRoute() (*ownRoute, error) {
	networks, err := n.cfg.parseNetworks()
	if err != nil {
		return nil, err
	}
	listening, _ := netip.ParseAddrPort(n.tcp.Addr().String())
	r := &ownRoute{
		host: n.cfg.Network, networks: networks, port: listening.Port(), addrs: make([]netip.Addr, len(networks)),
		base: wire.Route{Node: n.cfg.NodeID, Addr: n.addr},
	}
	if name, err := os.Hostname(); err == nil && n.cfg.advertiseDetected && isName(name) && name != "localhost" {
		_, port, _ := net.SplitHostPort(n.addr)
		r.base.Name = net.JoinHostPort(name, port)
	}
	return r, nil
}

// current returns nil if the server has only its main address.
func (r *ownRoute) current() *wire.Route {
	if len(r.networks) == 0 && r.base.Name == "" {
		return nil
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.route != nil && time.Since(r.checked) < addrRefresh {
		return r.route
	}
	local, route := wire.LocalAddrs(r.host), r.base
	for i, network := range r.networks {
		// A floating address comes after the interface's own, and must not replace it.
		if at := slices.IndexFunc(local, network.Contains); at >= 0 && !slices.Contains(local, r.addrs[i]) {
			r.addrs[i] = local[at]
		}
		if r.addrs[i].IsValid() {
			route.Paths = append(route.Paths, wire.Path{Addr: netip.AddrPortFrom(r.addrs[i], r.port), Network: network})
		}
	}
	r.route, r.checked = &route, time.Now()
	return r.route
}

// missing returns the networks in which the server has had no address since it started.
func (r *ownRoute) missing() (networks []string) {
	r.current()
	r.mu.Lock()
	defer r.mu.Unlock()
	for i, network := range r.networks {
		if !r.addrs[i].IsValid() {
			networks = append(networks, network.String())
		}
	}
	return networks
}

// reportNetworks adds the state of the server's paths to an inspection. watchLinks keeps the first
// pool in use for all servers.
func (n *Node) reportNetworks(reply *wirepb.InspectReply) {
	reply.MissingNetworks = n.route.missing()
	reply.FailedPaths = wire.FailedPathsToPB(n.pools[0].FailedPaths())
}
