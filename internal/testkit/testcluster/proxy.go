package testcluster

import (
	"context"
	"errors"
	"net"
	"sync"
	"syscall"

	"google.golang.org/protobuf/proto"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/wire"
	"github.com/claudefs/claudefs/wire/wirepb"
)

// proxyInFlight is a server's limit on the requests of one connection.
const proxyInFlight = 256

// Interceptor handles each request that passes a Proxy, in a goroutine of its own. It may block,
// respond itself, or change what it passes to Call.Forward and what that returns.
type Interceptor func(context.Context, *Call) (wire.Response, error)

// Proxy is a wire.Network for clients that passes their requests through an Interceptor. It adds
// no simulated time to a request, and does not support TLS.
type Proxy struct {
	// Direct is a host that bypasses the proxy. If it is simulated, it has no latency.
	Direct *Host

	network   wire.Network // between the clients and the proxy; nil for real sockets
	pool      *wire.Pool   // from Direct to the servers
	intercept Interceptor
	routes    map[string]*route // by the server's address
}

// route forwards the requests for one server.
type route struct {
	proxy  *Proxy
	server *Server
	addr   string // of the proxy's listener

	mu      sync.Mutex
	refuses bool
	conns   []net.Conn
}

// NewProxy returns a proxy for the servers that the cluster has now. It stops with the cluster.
func (c *Cluster) NewProxy(intercept Interceptor) (*Proxy, error) {
	direct, err := c.newHost()
	if err != nil {
		return nil, err
	}
	p := &Proxy{Direct: direct, intercept: intercept, routes: map[string]*route{}}
	if w := c.Options.World; w != nil {
		p.network = w.Net.Host("127.0.0.1")
		w.Net.RemoveLatency(direct.Machine.IP)
	}
	p.pool = wire.NewPool(wire.DialConfig{Network: direct.Network()}, 1)
	defer c.atClose(p.pool.Close) // The pool closes first, which ends the forwarded requests.
	for _, s := range c.Servers {
		ln, err := p.Listen("127.0.0.1:0")
		if err != nil {
			return nil, err
		}
		r := &route{proxy: p, server: s, addr: ln.Addr().String()}
		p.routes[s.Config.Listen] = r
		server := wire.NewServer(wire.ServerConfig{
			Hello: wire.Identity{ClusterID: c.Options.Name, NodeID: s.Config.NodeID}, Handler: r, MaxInFlight: proxyInFlight,
		})
		go func() { _ = server.Serve(routeListener{ln, r}) }() // It only fails after Close.
		c.atClose(server.Close)
	}
	return p, nil
}

// Addr returns the proxy's address for a server. It is for clients that cannot use a wire.Network.
func (p *Proxy) Addr(s *Server) string { return p.routes[s.Config.Listen].addr }

// Listen implements wire.Network.
func (p *Proxy) Listen(addr string) (net.Listener, error) { return wire.ListenOn(p.network, addr) }

// Dial implements wire.Network.
func (p *Proxy) Dial(ctx context.Context, addr string) (net.Conn, error) {
	if r := p.routes[addr]; r != nil {
		r.mu.Lock()
		refuses := r.refuses
		r.mu.Unlock()
		if addr = r.addr; refuses {
			return nil, syscall.ECONNREFUSED
		}
	}
	if p.network == nil {
		return new(net.Dialer).DialContext(ctx, "tcp", addr)
	}
	return p.network.Dial(ctx, addr)
}

// Disconnect closes the clients' connections to a server, and refuses new ones until heal is
// called. The other servers can still reach it.
func (p *Proxy) Disconnect(s *Server) (heal func()) {
	r := p.routes[s.Config.Listen]
	refuse := func(on bool) {
		r.mu.Lock()
		defer r.mu.Unlock()
		r.refuses = on
	}
	refuse(true)
	r.closeConns()
	return func() { refuse(false) }
}

func (r *route) closeConns() {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, conn := range r.conns {
		conn.Close()
	}
	r.conns = nil
}

// Serve implements wire.Handler.
func (r *route) Serve(ctx context.Context, req *wire.Request) (wire.Response, error) {
	return r.proxy.intercept(ctx, &Call{Request: req, Node: r.server.Config.NodeID, route: r})
}

// routeListener records the connections of a route.
type routeListener struct {
	net.Listener
	route *route
}

func (l routeListener) Accept() (net.Conn, error) {
	conn, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	l.route.mu.Lock()
	defer l.route.mu.Unlock()
	if l.route.conns = append(l.route.conns, conn); l.route.refuses {
		conn.Close()
	}
	return conn, nil
}

// Call is a client's request to a server.
type Call struct {
	*wire.Request
	Node  cfs.NodeID
	route *route
}

// Forward sends req to the server with the call's payload, and decodes the response into resp.
// Either may be nil, to pass that body on unchanged.
func (c *Call) Forward(ctx context.Context, req, resp proto.Message) (wire.Response, error) {
	if req == nil {
		if req = new(wirepb.Empty); c.Op == wire.OpGetShard { // Empty keeps all fields as unknown ones.
			req = new(wirepb.GetShard)
		}
		if err := c.Decode(req); err != nil {
			return wire.Response{}, err
		}
	}
	if resp == nil {
		resp = new(wirepb.Empty)
	}
	var payload [][]byte
	if c.Payload != nil {
		payload = [][]byte{c.Payload.Bytes()}
	}
	var shard []byte
	if get, ok := req.(*wirepb.GetShard); ok {
		shard = make([]byte, wire.GetBytes(get))
	}
	n, err := c.route.proxy.pool.Call(ctx, c.route.server.Config.Listen, c.Op, req, payload, resp, shard)
	if cfs.KindOf(err) == cfs.Unavailable && !errors.As(err, new(*wire.RemoteError)) {
		return c.Drop()
	}
	if n == 0 {
		return wire.Response{Body: resp}, err
	}
	return wire.Response{Body: resp, Payload: [][]byte{shard[:n]}}, err
}

// Drop closes the clients' connections to the server, so that the call gets no response.
func (c *Call) Drop() (wire.Response, error) {
	c.route.closeConns()
	return wire.Response{}, cfs.E(c.Op.String(), cfs.Unavailable, nil)
}
