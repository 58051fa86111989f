package wire

import (
	"context"
	"errors"
	"io"
	"net"
	"strings"
	"syscall"
	"time"

	"github.com/claudefs/claudefs/cfs"
)

// A client that cannot reach the leader connects through the server that redirected it. That server
// only copies bytes, so TLS and authorization remain between the client and the leader.
const (
	// directTimeout is how long a direct connection is tried before a relay.
	directTimeout = 1200 * time.Millisecond
	// directRetry is the interval at which a relayed connection checks whether it is still needed.
	directRetry = 2 * time.Second
)

// noteRedirect records that the server at via follows the leader at addr, and so can reach it.
func (p *Pool) noteRedirect(addr, via string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if a, err := p.addr(addr); err == nil && !strings.HasPrefix(via, unixPrefix) {
		a.via = via
	}
}

// Relayed reports whether the connection to the leader runs through another server.
func (l *Leader) Relayed() bool {
	p := l.cfg.Pool
	p.mu.Lock()
	defer p.mu.Unlock()
	a := p.addrs[l.Addr()]
	if a != nil && a.lane != nil {
		a = a.lane.set.choose(0, false).conns
	}
	return a != nil && a.slots[0].alive() && a.slots[0].conn.via != ""
}

// fallback is a Network that uses a relay if a direct connection fails.
type fallback struct {
	Network
	cfg DialConfig
	via string
	// persistent means that a refusal is also a reason. At first it suggests a dead server.
	persistent bool
	used       bool
}

// Dial implements Network.
func (f *fallback) Dial(ctx context.Context, addr string) (net.Conn, error) {
	direct, cancel := context.WithTimeout(ctx, directTimeout)
	defer cancel()
	nc, cause := f.cfg.dial(direct, addr)
	if cause == nil || errors.Is(cause, syscall.ECONNREFUSED) && !f.persistent {
		return nc, cause
	}
	socket, err := f.cfg.dial(ctx, f.via)
	if err != nil {
		return nil, cause
	}
	f.used = true
	nc, peer, err := handshake(ctx, socket, &frameReader{}, f.via, f.cfg, connOptional, addr)
	if err != nil || peer.relay != addr { // An older server ignores the request.
		socket.Close()
		return nil, cause
	}
	return nc, nil
}

// dialSlot connects to addr, through a relay if that is possible and necessary.
func (p *Pool) dialSlot(addr string, s *poolSlot, kind connKind) (*Conn, error) {
	p.mu.Lock()
	f := &fallback{cfg: p.cfg, via: p.addrs[addr].via, persistent: s.backoff >= maxBackoff}
	if p.addrs[addr].via = ""; s.conn != nil { // A successor may need the same relay.
		f.via = s.conn.via
	}
	p.mu.Unlock()
	cfg := p.cfg
	if f.via != "" {
		cfg.Network = f
	}
	c, err := dialConn(p.ctx, addr, cfg, kind)
	if err == nil && f.used {
		c.via = f.via
		go p.closeWhenReachable(addr, c)
	}
	return c, err
}

// closeWhenReachable closes a relayed connection once a direct one can be made.
func (p *Pool) closeWhenReachable(addr string, c *Conn) {
	for {
		select {
		case <-c.Done():
			return
		case <-time.After(directRetry):
		}
		if direct, err := dialConn(p.ctx, addr, p.cfg, connPlain); err == nil {
			direct.Close()
			c.Close()
		}
	}
}

// dialRelay connects to the target of the relay that a peer asks for, if any.
func (c *serverConn) dialRelay(peer *Peer) (err error) {
	switch allow := c.s.cfg.Relay; {
	case peer.relay == "":
		return nil
	case allow == nil || !allow(peer, peer.relay):
		return cfs.Errorf("relay", cfs.Denied, "this server does not relay to %q", peer.relay)
	}
	ctx, cancel := context.WithTimeout(c.ctx, directTimeout)
	defer cancel()
	if c.onward, err = (&DialConfig{Network: c.s.cfg.Network}).dial(ctx, peer.relay); err == nil {
		context.AfterFunc(c.ctx, func() { c.onward.Close() })
	}
	return err
}

// relay copies bytes in both directions until one side ends. The endpoints report why.
func (c *serverConn) relay() error {
	c.slots <- struct{}{} // The connection is never idle.
	c.wg.Go(func() {
		defer c.end()
		_, _ = io.Copy(c.nc, c.onward)
	})
	_, _ = io.Copy(c.onward, c.nc)
	return io.EOF
}
