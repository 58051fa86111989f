package wire

import (
	"context"
	"net"
	"net/netip"
	"slices"
	"strings"

	"github.com/claudefs/claudefs/wire/wirepb"
)

// DataPath is a way that shards take to a server.
type DataPath struct {
	Local  netip.Addr // this machine's address
	Remote string
	// Named is set if both are in one of the server's networks. Otherwise this is the only path.
	Named bool
}

// DataPaths connects to the server at addr, and returns the paths that shards would take now.
func (p *Pool) DataPaths(ctx context.Context, addr string) (paths []DataPath, err error) {
	if _, err := p.Call(ctx, addr, OpPing, &wirepb.Empty{}, nil, nil, nil); err != nil {
		return nil, err
	}
	p.awaitLanes(ctx, addr)
	p.mu.Lock()
	if main := p.addrs[addr].lane; main != nil {
		for _, l := range main.set.lanes {
			if l.isNetwork() && l.state != laneDown {
				paths = append(paths, DataPath{sourceAddr(p.cfg.Network, l.path.Addr), l.addr, true})
			}
		}
	}
	p.mu.Unlock()
	if len(paths) > 0 {
		return paths, nil
	}
	c, err := p.Conn(ctx, addr)
	if err != nil {
		return nil, err
	}
	return []DataPath{{Local: addrPortOf(c.nc.LocalAddr()).Addr(), Remote: c.peer.Addr}}, nil
}

// DescribeInterfaces names the interfaces of this machine that paths use, such as "ib0 (10.1.0.7)".
func DescribeInterfaces(paths []DataPath) string {
	var names []string
	for _, p := range paths {
		name := p.Local.String()
		if iface := interfaceOf(p.Local); iface != "" {
			name = iface + " (" + name + ")"
		}
		if p.Local.IsValid() {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	return strings.Join(slices.Compact(names), ", ")
}

// interfaceOf returns the name of the interface that has an address, or "".
func interfaceOf(addr netip.Addr) string {
	interfaces, _ := net.Interfaces() // The address alone will do.
	for _, iface := range interfaces {
		addrs, _ := iface.Addrs()
		for _, a := range addrs {
			if prefix, err := netip.ParsePrefix(a.String()); err == nil && prefix.Addr() == addr {
				return iface.Name
			}
		}
	}
	return ""
}
