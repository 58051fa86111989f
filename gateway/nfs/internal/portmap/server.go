package portmap

import (
	"cmp"
	"context"
	"fmt"
	"net/netip"
	"time"

	"github.com/claudefs/claudefs/gateway/nfs/internal/rpc"
)

// The RPC program and its well-known port.
const (
	Program = 100000
	Port    = 111
)

// The procedures. Versions 3 and 4 use addresses where version 2 uses ports.
const (
	procNull = iota
	procSet
	procUnset
	procGet
	procDump
	procCallIt
	procGetTime
	procGetVersAddr = 9
)

const (
	protoTCP, protoUDP = 6, 17
	// maxString bounds a network ID, universal address or owner.
	maxString = 256
)

// Service is a version of a program on a port.
type Service struct {
	Prog, Vers uint32
	UDP        bool
	Port       uint16
	// Optional lets Publish continue with a warning if another server has registered the program.
	Optional bool
}

func (s Service) protocol() uint32 {
	if s.UDP {
		return protoUDP
	}
	return protoTCP
}

func netID(udp, ipv6 bool) string {
	id := "tcp"
	if udp {
		id = "udp"
	}
	if ipv6 {
		id += "6"
	}
	return id
}

// universal returns the universal address of a port: the host, and the port's two bytes.
func universal(host netip.Addr, port uint16) string {
	return fmt.Sprintf("%s.%d.%d", host.WithZone(""), port>>8, port&0xff)
}

// Table answers portmapper queries for its services.
type Table []Service

// Register adds all versions of the portmapper to a server.
func (t Table) Register(s *rpc.Server) {
	for vers := uint32(2); vers <= 4; vers++ {
		s.Register(Program, vers, t)
	}
}

// ServeRPC implements rpc.Handler.
func (t Table) ServeRPC(_ context.Context, c *rpc.Call) error {
	switch {
	case c.Proc == procNull:
	case c.Proc == procSet, c.Proc == procUnset:
		c.Reply.Bool(false)
	case c.Proc == procDump:
		t.dump(c)
	case c.Proc == procCallIt: // A failed broadcast gets no reply.
		return rpc.ErrDrop
	case c.Proc == procGet && c.Vers == 2:
		prog, vers, protocol, _ := c.Args.Uint32(), c.Args.Uint32(), c.Args.Uint32(), c.Args.Uint32()
		c.Reply.Uint32(uint32(t.find(prog, vers, false, func(s Service) bool { return s.protocol() == protocol })))
	case c.Proc == procGet, c.Proc == procGetVersAddr && c.Vers == 4:
		t.getAddr(c)
	case c.Proc == procGetTime && c.Vers > 2:
		c.Reply.Uint32(uint32(time.Now().Unix()))
	default:
		return rpc.ErrProcUnavail
	}
	return c.Args.Err()
}

// find returns the port of a program, or 0. Unless exact is set, another version will do: the
// client then learns the supported versions from the program.
func (t Table) find(prog, vers uint32, exact bool, onTransport func(Service) bool) (port uint16) {
	for _, s := range t {
		if s.Prog == prog && onTransport(s) && (s.Vers == vers || !exact && port == 0) {
			port = s.Port
		}
	}
	return port
}

func (t Table) getAddr(c *rpc.Call) {
	host := c.To.Addr()
	prog, vers := c.Args.Uint32(), c.Args.Uint32()
	id := cmp.Or(c.Args.String(maxString), netID(c.Conn == nil, host.Is6()))
	c.Args.Opaque(maxString)
	c.Args.Opaque(maxString)
	addr := ""
	if port := t.find(prog, vers, c.Proc == procGetVersAddr, func(s Service) bool { return netID(s.UDP, host.Is6()) == id }); port != 0 {
		addr = universal(host, port)
	}
	c.Reply.String(addr)
}

// dump lists the services. Over UDP, the RPC server refuses to send so long a reply.
func (t Table) dump(c *rpc.Call) {
	w, host := &c.Reply, c.To.Addr()
	for _, s := range t {
		w.Bool(true)
		w.Uint32(s.Prog)
		w.Uint32(s.Vers)
		if c.Vers == 2 {
			w.Uint32(s.protocol())
			w.Uint32(uint32(s.Port))
			continue
		}
		w.String(netID(s.UDP, host.Is6()))
		w.String(universal(host, s.Port))
		w.String("superuser")
	}
	w.Bool(false)
}
