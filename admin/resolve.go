package admin

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"sync"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/resolver"
)

// ResolveNode returns the ID of the node that text names: by its number, by its address in the
// cluster map, by the host in that address, or by that host without its domain. Otherwise it asks
// the servers that have IP addresses for their host names, and DNS for those that do not respond.
// The error is of kind cfs.Usage unless exactly one node matches a name.
func (c *Client) ResolveNode(ctx context.Context, text string) (cfs.NodeID, error) {
	name := strings.TrimSpace(text)
	if id, err := strconv.ParseUint(name, 10, 16); err == nil && id != 0 {
		return cfs.NodeID(id), nil
	}
	if !isHostName(name) {
		return 0, cfs.Errorf("", cfs.Usage, `invalid node %q: want a number from 1 to 65535 or a host name, as shown by "cfs admin nodes"`, text)
	}
	s, err := c.conn().BriefState(ctx)
	if err != nil {
		return 0, err
	}
	nodes := slices.DeleteFunc(slices.Clone(s.Map.Nodes), func(n cfs.Node) bool { return !hasName(n, name) })
	if len(nodes) == 0 {
		nodes = c.nodesOnHost(ctx, s.Map.Nodes, name)
	}
	return onlyNode(nodes, name)
}

// nodesOnHost returns those nodes with an IP address that run on a host.
func (c *Client) nodesOnHost(ctx context.Context, all []cfs.Node, name string) (nodes []cfs.Node) {
	ipOf := func(n cfs.Node) netip.Addr {
		host, _, _ := net.SplitHostPort(n.Addr) // A malformed address has no IP address.
		ip, _ := netip.ParseAddr(host)
		return ip.Unmap()
	}
	resolve := sync.OnceValue(func() []netip.Addr {
		ips, _ := resolver.Lookup(ctx, name) // An unknown name matches no node.
		return ips
	})
	for _, s := range c.conn().Inspect(ctx, slices.DeleteFunc(slices.Clone(all), func(n cfs.Node) bool { return !ipOf(n).IsValid() })...) {
		host := string(s.Reply.GetHostName())
		if namesHost(name, host) || host == "" && slices.Contains(resolve(), ipOf(s.Node)) {
			nodes = append(nodes, s.Node)
		}
	}
	return nodes
}

// ServerAddrs returns the addresses of the cluster's servers. It asks only one or two of them, and
// needs no quorum.
func (c *Client) ServerAddrs(ctx context.Context) ([]string, error) {
	s, err := c.conn().BriefState(ctx)
	if err != nil {
		return nil, err
	}
	var addrs []string
	for _, n := range s.Map.Nodes {
		if n.Addr != "" {
			addrs = append(addrs, n.Addr)
		}
	}
	return addrs, nil
}

// ResolveDevice is like [ParseDeviceID], but accepts the node in any form of [Client.ResolveNode].
func (c *Client) ResolveDevice(ctx context.Context, text string) (cfs.DeviceID, error) {
	name, slot, _ := strings.Cut(strings.TrimSpace(text), "/")
	n, err := strconv.ParseUint(slot, 10, 16)
	if err != nil || !isHostName(name) {
		return ParseDeviceID(text)
	}
	node, err := c.ResolveNode(ctx, name)
	if err != nil {
		return 0, err
	}
	return cfs.MakeDeviceID(node, uint16(n)), nil
}

// isHostName reports whether text could be a host or an address, as opposed to a number or a path.
func isHostName(text string) bool {
	return strings.Trim(text, "+-0123456789") != "" && !strings.ContainsAny(text, "/ ")
}

// hasName reports whether name is a node's address, or names the host in it.
func hasName(n cfs.Node, name string) bool {
	host, _, _ := net.SplitHostPort(n.Addr) // A malformed address matches only as a whole.
	return strings.EqualFold(n.Addr, name) || namesHost(name, host)
}

// namesHost reports whether name is a host, with or without its domain.
func namesHost(name, host string) bool {
	short, _, _ := strings.Cut(host, ".")
	return strings.EqualFold(host, name) || net.ParseIP(host) == nil && strings.EqualFold(short, name)
}

// onlyNode returns the only node that has a name. A short name that is also another node's full
// host name is ambiguous, because a wrong guess could drain the wrong server.
func onlyNode(nodes []cfs.Node, name string) (cfs.NodeID, error) {
	var matches []string
	for _, n := range nodes {
		matches = append(matches, fmt.Sprintf("%d (%s)", n.ID, n.Addr))
	}
	switch len(matches) {
	case 0:
		return 0, cfs.Errorf("", cfs.Usage, `no node has the host name %q: pass a number or an address from "cfs admin nodes"`, name)
	case 1:
		return nodes[0].ID, nil
	}
	return 0, cfs.Errorf("", cfs.Usage, "%q matches nodes %s: pass the node's number", name, strings.Join(matches, ", "))
}
