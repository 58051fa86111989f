package simnet

import (
	"net/netip"
	"sync"
	"syscall"
)

// Every host is also in ExtraNetworks further networks, numbered from 1. Its address there differs
// in the second byte. A fault that names the address in network 0 affects all of them.
const (
	ExtraNetworks = 2
	// The second byte is firstExtraByte in network 1.
	firstExtraByte = 201
)

// AddrIn returns a host's address in a network, given that in network 0.
func AddrIn(ip string, network int) string {
	if network == 0 {
		return ip
	}
	b := netip.MustParseAddr(ip).As4()
	b[1] = byte(firstExtraByte + network - 1)
	return netip.AddrFrom4(b).String()
}

// Subnet returns a network in CIDR notation, given any host's address in network 0.
func Subnet(ip string, network int) string {
	return netip.PrefixFrom(netip.MustParseAddr(AddrIn(ip, network)), 16).Masked().String()
}

// networkOf returns the number of an address's network.
func networkOf(addr netip.Addr) int {
	if !addr.Is4() {
		return 0
	}
	if network := int(addr.As4()[1]) - firstExtraByte + 1; network >= 1 && network <= ExtraNetworks {
		return network
	}
	return 0
}

// LocalAddrs implements wire.Interfaces.
func (h *Host) LocalAddrs() (addrs []netip.Addr) {
	for network := range ExtraNetworks + 1 {
		addrs = append(addrs, netip.MustParseAddr(AddrIn(h.ip, network)))
	}
	return addrs
}

// SourceAddr implements wire.Interfaces.
func (h *Host) SourceAddr(to netip.AddrPort) netip.Addr {
	return netip.MustParseAddr(AddrIn(h.ip, networkOf(to.Addr())))
}

// port is a host's interface in one network.
type port struct {
	ip      string // in network 0
	network int
}

// isUnplugged reports whether either end of a route lacks its link in a network.
func (n *Network) isUnplugged(r route, network int) bool {
	return r.from != r.to && n.unplugged[port{r.from, network}]+n.unplugged[port{r.to, network}] > 0
}

// Unplug drops all packets from and to a host in one network.
func (n *Network) Unplug(ip string, network int) (heal func()) {
	at := port{ip, network}
	n.locked(func() { n.unplugged[at]++ })
	timeout := n.after(userTimeout, func() {
		n.fail(syscall.ETIMEDOUT, func(c *conn) bool { return c.host.ip == ip && c.network == network && c.peer.host.ip != ip })
	})
	return sync.OnceFunc(func() {
		timeout.Stop()
		n.locked(func() {
			n.unplugged[at]--
			for _, c := range n.conns {
				c.transmit()
			}
		})
	})
}
