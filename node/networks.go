package node

import (
	"log/slog"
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
	log      *slog.Logger
	networks []netip.Prefix
	port     uint16
	base     wire.Route // without paths

	mu      sync.Mutex
	checked time.Time
	// addrs has an address for each network, or the zero one. An address stays if its interface loses
	// it, so that the other servers report the path as failed.
	addrs []netip.Addr
	route *wire.Route
	// warned has the networks that have been reported as matching several addresses.
	warned []netip.Prefix
}

func (n *Node) newOwnRoute() (*ownRoute, error) {
	networks, err := n.cfg.parseNetworks()
	if err != nil {
		return nil, err
	}
	listening, _ := netip.ParseAddrPort(n.tcp.Addr().String())
	r := &ownRoute{
		host: n.cfg.Network, networks: networks, port: listening.Port(), addrs: make([]netip.Addr, len(networks)),
		base: wire.Route{Node: n.cfg.NodeID, Addr: n.addr}, log: n.log,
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
		matches := addrsIn(network, local)
		// A floating address comes after the interface's own, and must not replace it.
		if len(matches) > 0 && !slices.Contains(matches, r.addrs[i]) {
			r.addrs[i] = matches[0]
		}
		if len(matches) > 1 && !slices.Contains(r.warned, network) {
			r.warned = append(r.warned, network)
			r.log.Warn("a network matches several local addresses, but only one carries data: list each interface's subnet in --networks",
				"network", network, "addresses", matches, "using", r.addrs[i])
		}
		if r.addrs[i].IsValid() {
			route.Paths = append(route.Paths, wire.Path{Addr: netip.AddrPortFrom(r.addrs[i], r.port), Network: network})
		}
	}
	r.route, r.checked = &route, time.Now()
	return r.route
}

// localRanges are the loopback and link-local ranges, which other machines usually cannot reach.
var localRanges = []netip.Prefix{
	netip.MustParsePrefix("127.0.0.0/8"), netip.MustParsePrefix("::1/128"),
	netip.MustParsePrefix("169.254.0.0/16"), netip.MustParsePrefix("fe80::/10"),
}

// addrsIn returns the addresses that the server may advertise in a network. It skips those in a
// local range, unless the whole network lies in that range.
func addrsIn(network netip.Prefix, local []netip.Addr) (matches []netip.Addr) {
	for _, addr := range local {
		excludes := func(r netip.Prefix) bool { return r.Contains(addr) && network.Bits() < r.Bits() }
		if network.Contains(addr) && !slices.ContainsFunc(localRanges, excludes) {
			matches = append(matches, addr)
		}
	}
	return matches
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
