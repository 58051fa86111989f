package node

import (
	"cmp"
	"context"
	"errors"
	"net"
	"net/netip"
	"os"
	"slices"
	"strconv"
	"strings"
	"syscall"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/hostport"
	"github.com/claudefs/claudefs/internal/resolver"
)

// anyHost is the default host to listen on.
const anyHost = "0.0.0.0"

// checkNames rejects a malformed node, site or failure domain name.
func (c *Config) checkNames() error {
	if c.NodeName != "" && !isName(c.NodeName) {
		return invalidName("node id", c.NodeName)
	}
	if c.SiteName != "" && !isName(c.SiteName) {
		return invalidName("site id", c.SiteName)
	}
	if c.FailureDomain != "" && !isName(c.FailureDomain) {
		return invalidName("failure domain", c.FailureDomain)
	}
	return nil
}

// placeAmongSeeds sets the node ID and the listen address of a seed node, if they are missing.
func (c *Config) placeAmongSeeds(ctx context.Context) error {
	if c.NodeID != 0 {
		if ids := c.seedsNamed(c.NodeName); len(ids) > 0 && !slices.Contains(ids, c.NodeID) {
			return cfs.Errorf("data directory "+c.DataDir, cfs.Usage, "belongs to node %d, but %s is seed node %d", c.NodeID, c.NodeName, ids[0])
		}
	} else if c.NodeName != "" || c.UseDefaults {
		var err error
		if c.NodeID, err = c.findOwnSeed(ctx); err != nil {
			return err
		}
	}
	if at := int(c.NodeID) - 1; c.UseDefaults && c.Listen == "" && at < len(c.Seeds) {
		_, port, _ := net.SplitHostPort(c.Seeds[at]) // check reports a malformed seed.
		c.Listen = net.JoinHostPort(anyHost, port)
	}
	return nil
}

// findOwnSeed returns this server's position in the seed list. It tries the advertised address,
// then the node's or the machine's name, then the addresses at which the server listens.
func (c *Config) findOwnSeed(ctx context.Context) (cfs.NodeID, error) {
	if len(c.Seeds) == 0 {
		return 1, nil
	}
	hostname, _ := os.Hostname() // Without one, the addresses decide.
	name := cmp.Or(c.NodeName, hostname)
	ids := c.seedsNamed(name)
	if at := slices.Index(c.Seeds, c.Advertise); at >= 0 {
		ids = []cfs.NodeID{cfs.NodeID(at + 1)}
	}
	listenHost, listenPort, _ := net.SplitHostPort(c.Listen)
	var lookupErr error
	if len(ids) != 1 {
		named := len(ids) > 0
		ids = c.seedsWhere(func(host, port string) bool {
			if listenPort != "" && port != listenPort {
				return false
			}
			if named {
				return sameHostName(host, name)
			}
			// A name that does not resolve may be that of a machine which does not exist yet.
			ours, err := answersAt(ctx, listenHost, host)
			lookupErr = cmp.Or(lookupErr, err)
			return ours
		})
	}
	if len(ids) == 1 {
		return ids[0], nil
	}
	const unknown = "cannot tell which of the seed nodes %s is this server (%s): pass its host name or position with --node-id"
	if len(ids) == 0 && lookupErr != nil { // The next start may succeed, so it is no usage error.
		return 0, cfs.Errorf("node id", cfs.Unavailable, unknown+"; %w", strings.Join(c.Seeds, ","), name, lookupErr)
	}
	return 0, cfs.Errorf("node id", cfs.Usage, unknown, strings.Join(c.Seeds, ","), name)
}

// seedsWhere returns the node IDs of the seeds that match.
func (c *Config) seedsWhere(match func(host, port string) bool) []cfs.NodeID {
	var ids []cfs.NodeID
	for i, seed := range c.Seeds {
		if host, port, err := net.SplitHostPort(seed); err == nil && match(host, port) {
			ids = append(ids, cfs.NodeID(i+1))
		}
	}
	return ids
}

func (c *Config) seedsNamed(name string) []cfs.NodeID {
	return c.seedsWhere(func(host, _ string) bool { return name != "" && sameHostName(host, name) })
}

// sameHostName reports whether two names are equal, or one is the other with a domain appended.
func sameHostName(a, b string) bool {
	a, b = strings.ToLower(a)+".", strings.ToLower(b)+"."
	return strings.HasPrefix(a, b) || strings.HasPrefix(b, a)
}

// isWildcard reports whether a listener on host accepts connections to every local address.
func isWildcard(host string) bool { return host == "" || net.ParseIP(host).IsUnspecified() }

// answersAt reports whether a server on this machine that listens on listenHost is reached at host.
func answersAt(ctx context.Context, listenHost, host string) (bool, error) {
	if !isWildcard(listenHost) {
		return hostsMeet(ctx, listenHost, host)
	}
	ips, err := resolver.Lookup(ctx, host)
	local, _ := net.InterfaceAddrs()
	return slices.ContainsFunc(local, func(addr net.Addr) bool {
		network, ok := addr.(*net.IPNet)
		return ok && slices.ContainsFunc(ips, func(ip netip.Addr) bool { return network.IP.Equal(ip.AsSlice()) })
	}), err
}

// defaultJoinAddrs sets the addresses of a new server that is not a seed node. If it listens on
// every address, it advertises the one from which it reaches the cluster.
func (c *Config) defaultJoinAddrs(ctx context.Context) error {
	c.Listen = cmp.Or(c.Listen, net.JoinHostPort(anyHost, strconv.Itoa(hostport.ServerPort)))
	host, port, err := net.SplitHostPort(c.Listen)
	if err != nil || c.Advertise != "" || !isWildcard(host) || port == "0" {
		return nil
	}
	if c.Network != nil {
		return nil // The operating system's routes do not apply.
	}
	var offline error
	for _, addr := range c.Join {
		// Connecting a UDP socket selects a route and sends nothing.
		conn, err := resolver.Dial(ctx, new(net.Dialer), "udp", addr)
		if resolver.Failed(err) || errors.Is(err, syscall.ENETUNREACH) {
			offline = cfs.E("connect to "+addr, cfs.Unavailable, err)
		}
		if err != nil {
			continue // If all fail for other reasons, checkJoined asks for --advertise.
		}
		local, _, _ := net.SplitHostPort(conn.LocalAddr().String())
		_ = conn.Close()
		c.Advertise, c.advertiseDetected = net.JoinHostPort(local, port), true
		return nil
	}
	return offline
}

// detectAgain replaces the address that an earlier start has detected. That one stays if the
// network is not up yet, or if the new one would be of use only to this machine.
func (c *Config) detectAgain(ctx context.Context) {
	last := c.Advertise
	c.Advertise, c.advertiseDetected = "", false
	if host, _, _ := net.SplitHostPort(c.Listen); !isWildcard(host) {
		return // The server advertises the address that it listens on.
	}
	isLoopback := func(addr string) bool {
		parsed, _ := netip.ParseAddrPort(addr)
		return parsed.Addr().IsLoopback()
	}
	_ = c.defaultJoinAddrs(ctx) // It sets no address if it fails.
	becameLocal := isLoopback(c.Advertise) && !isLoopback(last)
	if c.Advertise == "" || becameLocal {
		c.Advertise, c.advertiseDetected = last, true
	}
}
