package admin

import (
	"context"
	"fmt"
	"net"
	"slices"
	"strconv"
	"strings"

	"github.com/claudefs/claudefs/cfs"
)

// ResolveNode returns the ID of the node that text names: by its number, by its address in the
// cluster map, by the host in that address, or by that host without its domain. It makes no DNS
// query, and no request for a number. The error is of kind cfs.Usage unless exactly one node
// matches a name.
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
	return nodeNamed(s.Map.Nodes, name)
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

// nodeNamed returns the only node with the given name. A short name that is also another node's
// full host name is ambiguous, because a wrong guess could drain the wrong server.
func nodeNamed(nodes []cfs.Node, name string) (cfs.NodeID, error) {
	var id cfs.NodeID
	var matches []string
	for _, n := range nodes {
		host, _, _ := net.SplitHostPort(n.Addr) // A malformed address matches only as a whole.
		names := []string{n.Addr, host}
		if net.ParseIP(host) == nil {
			short, _, _ := strings.Cut(host, ".")
			names = append(names, short)
		}
		if slices.ContainsFunc(names, func(s string) bool { return strings.EqualFold(s, name) }) {
			id, matches = n.ID, append(matches, fmt.Sprintf("%d (%s)", n.ID, n.Addr))
		}
	}
	switch len(matches) {
	case 0:
		return 0, cfs.Errorf("", cfs.Usage, `no node has the host name %q: pass a number or an address from "cfs admin nodes"`, name)
	case 1:
		return id, nil
	}
	return 0, cfs.Errorf("", cfs.Usage, "%q matches nodes %s: pass the node's number", name, strings.Join(matches, ", "))
}
