package simnet

import (
	"context"
	"net"
	"net/netip"
	"os"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/ctxtime"
)

// Host is the network stack of one run of a process. It implements wire.Network.
type Host struct {
	net      *Network
	ip       string
	dead     bool
	silent   bool // its machine has no power
	lastPort uint16
}

// Host returns a new host with the given IP address.
func (n *Network) Host(ip string) *Host { return &Host{net: n, ip: ip} }

// IP returns the host's address.
func (h *Host) IP() string { return h.ip }

// Kill resets the host's connections, and refuses new ones from and to it.
func (h *Host) Kill() {
	h.net.locked(func() {
		h.dead = true
		h.net.fail(syscall.ECONNRESET, h.owns)
	})
}

// PowerOff is like Kill, but sends nothing, so peers notice only through timeouts.
func (h *Host) PowerOff() {
	h.net.locked(func() {
		h.dead, h.silent = true, true
		for _, c := range h.net.conns {
			if h.owns(c) {
				c.unsent = nil
				c.fail(syscall.ECONNRESET)
			}
		}
	})
	h.net.after(userTimeout, func() { h.net.fail(syscall.ETIMEDOUT, h.owns) })
}

func (h *Host) owns(c *conn) bool { return c.host == h }

// tcpAddr returns the host's address with a port, or with an unused one for 0.
func (h *Host) tcpAddr(port uint16, network int) net.Addr {
	if port == 0 {
		h.lastPort++
		port = h.lastPort | 1<<15
	}
	return net.TCPAddrFromAddrPort(netip.AddrPortFrom(netip.MustParseAddr(AddrIn(h.ip, network)), port))
}

// Listen implements wire.Network. The address is "unix:PATH", or an IP address with a port.
func (h *Host) Listen(addr string) (net.Listener, error) {
	h.net.mu.Lock()
	defer h.net.mu.Unlock()
	l := &listener{host: h, wake: sync.NewCond(&h.net.mu)}
	wildcard := false
	if path, ok := strings.CutPrefix(addr, "unix:"); ok {
		l.addr = &net.UnixAddr{Net: "unix", Name: path}
	} else {
		at, err := netip.ParseAddrPort(addr)
		if err != nil || !at.Addr().IsUnspecified() && at.Addr().String() != h.ip {
			return nil, cfs.E("listen on "+addr, cfs.Usage, syscall.EADDRNOTAVAIL)
		}
		l.addr, wildcard = h.tcpAddr(at.Port(), 0), at.Addr().IsUnspecified()
		addr = l.addr.String()
	}
	if h.net.listeners[addr].accepts() {
		return nil, cfs.E("listen on "+addr, cfs.Busy, syscall.EADDRINUSE)
	}
	h.net.listeners[addr] = l
	for network := 1; wildcard && network <= ExtraNetworks; network++ {
		h.net.listeners[h.tcpAddr(uint16(l.addr.(*net.TCPAddr).Port), network).String()] = l
	}
	return l, nil
}

// Dial implements wire.Network. Like TCP, it repeats a lost attempt after a second.
func (h *Host) Dial(ctx context.Context, addr string) (net.Conn, error) {
	for pause := 2 * latency; ; pause = time.Second {
		if ctxtime.Sleep(ctx, pause) != nil {
			return nil, ctx.Err()
		}
		if c, err := h.connect(addr); c != nil || err != nil {
			return c, err
		}
	}
}

// connect returns neither a connection nor an error if the attempt is lost.
func (h *Host) connect(addr string) (net.Conn, error) {
	n := h.net
	n.mu.Lock()
	defer n.mu.Unlock()
	l := n.listeners[addr]
	if l == nil || h.dead {
		return nil, syscall.ECONNREFUSED
	}
	r := route{h.ip, l.host.ip}
	to, _ := netip.ParseAddrPort(addr) // A unix socket counts as network 0.
	network := networkOf(to.Addr())
	if l.host.silent || n.blocked[r]+n.blocked[r.reverse()]+n.filtered[r] > 0 || n.isUnplugged(r, network) {
		return nil, nil
	}
	if !l.accepts() {
		return nil, syscall.ECONNREFUSED
	}
	c := &conn{host: h, addr: l.addr, dialed: r, network: network, wake: sync.NewCond(&n.mu)}
	c.peer = &conn{host: l.host, addr: l.addr, dialed: r, network: network, wake: sync.NewCond(&n.mu), peer: c}
	if l.addr.Network() == "tcp" {
		c.addr, c.peer.addr = h.tcpAddr(0, network), net.TCPAddrFromAddrPort(to)
	}
	if len(n.conns)+2 > cap(n.conns) { // Not for each dial, because a farm has 100,000 connections.
		n.conns = slices.DeleteFunc(n.conns, (*conn).finished)
		n.conns = slices.Grow(n.conns, len(n.conns))
	}
	n.conns = append(n.conns, c, c.peer)
	l.backlog = append(l.backlog, c.peer)
	l.wake.Broadcast()
	return c, nil
}

type listener struct {
	host     *Host
	addr     net.Addr
	wake     *sync.Cond
	backlog  []*conn
	deadline deadline
	closed   bool
}

func (l *listener) accepts() bool { return l != nil && !l.closed && !l.host.dead }

func (l *listener) Addr() net.Addr { return l.addr }

func (l *listener) SetDeadline(t time.Time) error { return l.deadline.set(t, l.wake) }

func (l *listener) Accept() (net.Conn, error) {
	l.wake.L.Lock()
	defer l.wake.L.Unlock()
	for ; !l.closed; l.wake.Wait() {
		if l.deadline.passed() {
			return nil, os.ErrDeadlineExceeded
		}
		if len(l.backlog) > 0 {
			c := l.backlog[0]
			l.backlog = l.backlog[1:]
			return c, nil
		}
	}
	return nil, net.ErrClosed
}

func (l *listener) Close() error {
	l.host.net.locked(func() {
		l.closed = true
		l.host.net.fail(syscall.ECONNRESET, func(c *conn) bool { return slices.Contains(l.backlog, c) })
		l.wake.Broadcast()
	})
	return nil
}
