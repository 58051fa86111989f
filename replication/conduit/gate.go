package conduit

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"sync"
	"time"

	"google.golang.org/grpc/credentials"

	"github.com/claudefs/claudefs/replication/internal/relay"
)

const (
	// maxUnauthenticated bounds the connections that are in their handshake or were refused. If
	// there are more, the oldest is closed, so that idle connections cannot lock a site out.
	maxUnauthenticated = 128
	// maxSiteConns bounds the authenticated connections of a site. A leader needs one for each
	// lane, and those of former leaders end within seconds.
	maxSiteConns = 8 * (1 + relay.MaxBulkLanes)
)

// gate authenticates and limits connections.
type gate struct {
	secret  relay.Secret
	sites   [2]Site
	config  *tls.Config
	timeout time.Duration // of an unauthenticated connection
	monitor *monitor

	mu              sync.Mutex
	closed          bool
	unauthenticated []*socket // oldest first
	authenticated   [2][]*socket
}

func newGate(cfg Config, m *monitor) (_ *gate, err error) {
	g := &gate{secret: relay.Secret(cfg.Secret), sites: cfg.Sites, timeout: 2 * cfg.Timeout, monitor: m}
	g.config, err = g.secret.Key().TLSConfig("cfs-conduit", relay.ALPN)
	return g, err
}

// verdict is the result of authentication. A refused connection completes its handshake, so that
// its stream can fail with the cause instead of a TLS alert.
type verdict struct {
	site    int // index into Config.Sites
	refusal *refusal
}

// AuthType implements credentials.AuthInfo.
func (verdict) AuthType() string { return "tls" }

// socket is an accepted connection that the gate tracks until it is closed.
type socket struct {
	net.Conn
	gate   *gate
	expiry *time.Timer // runs until the connection is authenticated
}

// Close implements net.Conn.
func (s *socket) Close() error {
	g := s.gate
	g.mu.Lock()
	defer g.mu.Unlock()
	s.expiry.Stop()
	g.unauthenticated = without(g.unauthenticated, s)
	for i := range g.authenticated {
		g.authenticated[i] = without(g.authenticated[i], s)
	}
	return s.Conn.Close()
}

func without(list []*socket, s *socket) []*socket {
	return slices.DeleteFunc(list, func(other *socket) bool { return other == s })
}

// handshake secures an accepted connection.
func (g *gate) handshake(raw net.Conn) (net.Conn, credentials.AuthInfo, error) {
	s := g.track(raw)
	conn, err := relay.Secure(context.Background(), s, g.config, false)
	if err != nil {
		s.Close()
		g.reportHandshake(raw.RemoteAddr(), err)
		return nil, nil, err
	}
	name, key := conn.Peer()
	v := g.judge(name, key, raw.LocalAddr().(*net.TCPAddr).Port)
	if v.refusal == nil {
		v.refusal = g.promote(s, v.site)
	}
	if v.refusal != nil {
		g.monitor.refused(raw.RemoteAddr(), v.refusal)
	}
	return conn, v, nil
}

func (g *gate) reportHandshake(remote net.Addr, err error) {
	// Package tls has no exported type for a received alert.
	if op, ok := errors.AsType[*net.OpError](err); ok && op.Op == "remote error" && strings.Contains(op.Error(), "bad certificate") {
		g.monitor.refused(remote, &refusal{reasonCertificate, "wrong certificate: the site does not trust this conduit, " +
			"because its token was made from another secret; give it a new one from \"cfs-conduit token SITE\""})
		return
	}
	g.monitor.refused(remote, &refusal{reasonHandshake, "TLS handshake: " + err.Error()})
}

// judge checks the certificate of a connection to the given port. Only the holder of a valid token
// learns the names of the sites.
func (g *gate) judge(name string, key relay.PublicKey, port int) verdict {
	if relay.CheckName(name) != nil || g.secret.Token(name).Key.Public() != key {
		return verdict{refusal: &refusal{reasonCertificate,
			fmt.Sprintf("wrong certificate: its key is not from this conduit's token for site %.80q", name)}}
	}
	i := slices.IndexFunc(g.sites[:], func(s Site) bool { return s.Name == name })
	switch {
	case i < 0:
		return verdict{refusal: &refusal{reasonUnknownSite,
			fmt.Sprintf("unknown site %q: the conduit admits %s and %s", name, g.sites[0].Name, g.sites[1].Name)}}
	case g.sites[i].Port != port:
		return verdict{refusal: &refusal{reasonPort,
			fmt.Sprintf("wrong port: the conduit admits %s on port %d, not %d", name, g.sites[i].Port, port)}}
	}
	return verdict{site: i}
}

// track registers a new connection as unauthenticated.
func (g *gate) track(raw net.Conn) *socket {
	s := &socket{Conn: raw, gate: g, expiry: time.AfterFunc(g.timeout, func() { raw.Close() })}
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.closed {
		raw.Close()
	}
	if len(g.unauthenticated) == maxUnauthenticated {
		g.unauthenticated[0].expiry.Stop()
		g.unauthenticated[0].Conn.Close()
		g.unauthenticated = slices.Delete(g.unauthenticated, 0, 1)
	}
	g.unauthenticated = append(g.unauthenticated, s)
	return s
}

// promote marks s as authenticated, or returns the reason why it cannot.
func (g *gate) promote(s *socket, site int) *refusal {
	g.mu.Lock()
	defer g.mu.Unlock()
	if len(g.authenticated[site]) == maxSiteConns {
		return &refusal{reasonLimit, fmt.Sprintf("%s already has %d connections", g.sites[site].Name, maxSiteConns)}
	}
	// If the socket is already closed, gRPC drops it without calling Close. It would then count
	// against the site for ever.
	if !slices.Contains(g.unauthenticated, s) || !s.expiry.Stop() {
		return &refusal{reasonHandshake, "the connection was closed during its handshake"}
	}
	g.unauthenticated = without(g.unauthenticated, s)
	g.authenticated[site] = append(g.authenticated[site], s)
	return nil
}

// close closes all present and future connections.
func (g *gate) close() {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.closed = true
	for _, s := range slices.Concat(g.unauthenticated, g.authenticated[0], g.authenticated[1]) {
		s.Conn.Close()
	}
}
