package wire

import (
	"net"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/wire/wirepb"
)

const (
	// MaxNetworks bounds the networks of a server.
	MaxNetworks = 8
	// maxGuides bounds the servers that a Directory remembers as sources of routes.
	maxGuides = 4
)

// Route lists the addresses of one server. The main address identifies it to a Pool, which chooses
// among all of them.
type Route struct {
	Node cfs.NodeID
	Addr string // the main address
	Name string // HOST:PORT with a host name, tried only if Addr fails; may be empty
	// Paths has at most one address in each network that the administrator has named for data.
	Paths []Path
}

// Path is a server's address in one of its networks.
type Path struct {
	Addr    netip.AddrPort
	Network netip.Prefix
}

func (r *Route) equal(o *Route) bool {
	return r.Node == o.Node && r.Addr == o.Addr && r.Name == o.Name && slices.Equal(r.Paths, o.Paths)
}

func routeToPB(r *Route) *wirepb.Route {
	if r == nil {
		return nil
	}
	m := &wirepb.Route{Node: uint32(r.Node), Addr: r.Addr, Name: r.Name}
	for _, p := range r.Paths {
		m.Paths = append(m.Paths, &wirepb.NetworkPath{Addr: p.Addr.String(), Network: p.Network.String()})
	}
	return m
}

// routeFromPB returns nil for nil.
func routeFromPB(m *wirepb.Route) (*Route, error) {
	if m == nil {
		return nil, nil
	}
	invalid := func(format string, args ...any) (*Route, error) {
		return nil, cfs.Errorf("route", cfs.BadRequest, format, args...)
	}
	r := &Route{Node: cfs.NodeID(m.Node), Addr: m.Addr, Name: m.Name}
	switch {
	case m.Node == 0 || uint32(r.Node) != m.Node:
		return invalid("invalid node id %d", m.Node)
	case !isHostPort(m.Addr):
		return invalid("invalid address %.64q", m.Addr)
	case m.Name != "" && !isHostPort(m.Name):
		return invalid("invalid name %.64q", m.Name)
	case len(m.Paths) > MaxNetworks:
		return invalid("%d paths exceed the limit of %d", len(m.Paths), MaxNetworks)
	}
	for _, p := range m.Paths {
		addr, err1 := netip.ParseAddrPort(p.Addr)
		network, err2 := netip.ParsePrefix(p.Network)
		if err1 != nil || err2 != nil || !network.Contains(addr.Addr()) {
			return invalid("%.64q is not an address in %.64q", p.Addr, p.Network)
		}
		r.Paths = append(r.Paths, Path{addr, network})
	}
	return r, nil
}

// isHostPort rejects unix sockets too, which would trust this process for its user ID.
func isHostPort(addr string) bool {
	host, _, err := net.SplitHostPort(addr)
	return err == nil && host != "" && host+":" != unixPrefix && len(addr) <= maxHelloName
}

// Directory holds the routes that a process has learned from hellos, so that its pools and its
// server share them. It is safe for concurrent use. The zero value is a client's empty directory.
type Directory struct {
	// Own returns the route of this process, or nil if it has only one address. It is nil in a
	// client.
	Own func() *Route
	// locate is the main address whose route the hellos ask for. It is set only for one dial.
	locate string
	// roundTrip is that of the latest connection of any pool, in nanoseconds; 0 if unknown.
	roundTrip atomic.Int64

	mu      sync.Mutex
	routes  map[string]*Route // by main address; at most maxPoolAddrs
	guides  []string          // addresses of servers that can be asked for routes
	cluster string            // that those belong to
	inUse   bool              // a server has said that the cluster has routes
}

func (d *Directory) own() *Route {
	if d.Own == nil {
		return nil
	}
	return d.Own()
}

func (d *Directory) find(addr string) *Route {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.routes[addr]
}

func (d *Directory) clusterID() string {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.cluster
}

func (d *Directory) add(r *Route) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.routes == nil {
		d.routes = map[string]*Route{}
	}
	if len(d.routes) < maxPoolAddrs || d.routes[r.Addr] != nil {
		d.routes[r.Addr] = r
	}
}

// noteServer records the hello of a server that this process has dialed.
func (d *Directory) noteServer(p *Peer) {
	if p.route != nil {
		d.add(p.route)
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	if p.route == nil {
		delete(d.routes, p.Addr)
	}
	d.guides = slices.DeleteFunc(d.guides, func(addr string) bool { return addr == p.Addr })
	if p.hasRoutes != nil {
		d.cluster = p.ClusterID
		d.inUse = d.inUse || *p.hasRoutes
		d.guides = slices.Insert(d.guides[:min(len(d.guides), maxGuides-1)], 0, p.Addr)
	}
}

// nextGuide returns a server to ask for a route, or "". Its successor is asked the next time.
// The result inUse reports whether the cluster is known to have routes.
func (d *Directory) nextGuide() (guide string, inUse bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if len(d.guides) == 0 {
		return "", false
	}
	guide = d.guides[0]
	d.guides = append(d.guides[1:], guide)
	return guide, d.inUse
}

// ask adds this process's route and its question to the hello of a dial. d may be nil.
func (d *Directory) ask(hello *wirepb.Hello) {
	if d != nil {
		hello.Route, hello.Locate = routeToPB(d.own()), d.locate
	}
}

// answer adds routes to a server's hello, and records that of the authenticated peer.
func (d *Directory) answer(peer *Peer, hello *wirepb.Hello) {
	if peer.route != nil {
		d.add(peer.route)
	}
	own := d.own()
	d.mu.Lock()
	defer d.mu.Unlock()
	hello.Route, hello.Located = routeToPB(own), routeToPB(d.routes[peer.locate])
	hello.HasRoutes = new(own != nil || len(d.routes) > 0)
}

// Interfaces is implemented by a Network whose hosts can have several addresses.
type Interfaces interface {
	// LocalAddrs returns the host's addresses.
	LocalAddrs() []netip.Addr
	// SourceAddr returns the address from which the host would connect to a destination.
	SourceAddr(to netip.AddrPort) netip.Addr
}

// LocalAddrs returns this machine's addresses. A nil network is the operating system's.
func LocalAddrs(network Network) (addrs []netip.Addr) {
	if host, ok := network.(Interfaces); ok {
		return host.LocalAddrs()
	}
	if network != nil {
		return nil
	}
	all, _ := net.InterfaceAddrs() // Without them, the machine seems to be in no network.
	for _, a := range all {
		if prefix, err := netip.ParsePrefix(a.String()); err == nil {
			addrs = append(addrs, prefix.Addr())
		}
	}
	return addrs
}

// sourceAddr returns the address from which this machine would connect to a destination, or the
// zero address if it has no route.
func sourceAddr(network Network, to netip.AddrPort) netip.Addr {
	if host, ok := network.(Interfaces); ok {
		return host.SourceAddr(to)
	}
	if network != nil {
		return netip.Addr{}
	}
	// Connecting a UDP socket selects a route and sends nothing.
	socket, err := net.DialUDP("udp", nil, net.UDPAddrFromAddrPort(to))
	if err != nil {
		return netip.Addr{}
	}
	defer socket.Close()
	return addrPortOf(socket.LocalAddr()).Addr()
}

// addrPortOf returns the zero value for a unix socket.
func addrPortOf(a net.Addr) netip.AddrPort {
	parsed, _ := netip.ParseAddrPort(a.String())
	return netip.AddrPortFrom(parsed.Addr().Unmap(), parsed.Port())
}
