package costs

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"sync"

	"github.com/claudefs/claudefs/pki"
	"github.com/claudefs/claudefs/wire"
)

// The offsets in a frame's header, and its flags. See docs/dev/format/wire.md.
const (
	atOp, atFlags, atID, atBodyLen, atPayloadLen = 5, 6, 8, 28, 32

	flagsRequest, flagCancel = 0, 4
)

// keyring holds the certificates with which a tap speaks for the peers of its cluster.
type keyring struct {
	authority *x509.CertPool
	byURI     map[string]credential // the URI has the role and the node ID
}

type credential struct {
	cert    tls.Certificate
	metered bool // it is that of a front end
}

func newKeyring() *keyring {
	return &keyring{authority: x509.NewCertPool(), byURI: map[string]credential{}}
}

// add loads the certificate in an identity directory, and returns it.
func (k *keyring) add(dir string, metered bool) (tls.Certificate, error) {
	chain, chainErr := os.ReadFile(filepath.Join(dir, pki.CertFile))
	key, keyErr := os.ReadFile(filepath.Join(dir, pki.KeyFile))
	authority, authorityErr := os.ReadFile(filepath.Join(dir, pki.AuthorityFile))
	if err := errors.Join(chainErr, keyErr, authorityErr); err != nil {
		return tls.Certificate{}, err
	}
	// A peer that enrols needs the authority's certificate in the chain.
	cert, err := tls.X509KeyPair(append(chain, authority...), key)
	if err != nil {
		return cert, err
	}
	k.authority.AppendCertsFromPEM(authority)
	k.byURI[fmt.Sprint(cert.Leaf.URIs)] = credential{cert, metered}
	return cert, nil
}

// tap is a proxy for one server that decrypts its connections. It accepts only certificates of the
// cluster, and connects to the server in the same role.
type tap struct {
	listener net.Listener
	target   string
	cert     tls.Certificate // the server's
	keys     *keyring
	meter    *meter
}

// run serves connections until ctx ends, and returns when all are closed.
func (t *tap) run(ctx context.Context) {
	var conns sync.WaitGroup
	defer conns.Wait()
	context.AfterFunc(ctx, func() { t.listener.Close() })
	for {
		conn, err := t.listener.Accept()
		if err != nil {
			t.listener.Close() // The front end reports the refusals.
			return
		}
		conns.Go(func() { t.serve(ctx, conn) })
	}
}

// serve forwards one connection until either side ends it.
func (t *tap) serve(ctx context.Context, socket net.Conn) {
	ctx, end := context.WithCancel(ctx)
	defer end()
	context.AfterFunc(ctx, func() { socket.Close() })
	// A request that waits for a new connection belongs to the current wave.
	t.meter.transit(1)
	greeted := sync.OnceFunc(func() { t.meter.transit(-1) })
	defer greeted()
	l, metered, err := t.connect(ctx, socket)
	if err != nil {
		return // The peer sees the close, and reports it.
	}
	if !metered {
		greeted()
		l.meter = new(meter)
	}
	var requests sync.WaitGroup
	requests.Go(func() {
		defer end()
		l.forwardRequests()
	})
	l.forwardReplies(greeted)
	end()
	requests.Wait()
	l.meter.transit(-len(l.depths))
	l.held.Wait()
}

// connect completes the handshakes with the peer and with the server.
func (t *tap) connect(ctx context.Context, socket net.Conn) (_ *link, metered bool, _ error) {
	peer := tls.Server(socket, &tls.Config{
		MinVersion: tls.VersionTLS13, Certificates: []tls.Certificate{t.cert}, SessionTicketsDisabled: true,
		ClientAuth: tls.VerifyClientCertIfGiven, ClientCAs: t.keys.authority,
	})
	if err := peer.HandshakeContext(ctx); err != nil {
		return nil, false, err
	}
	config := &tls.Config{MinVersion: tls.VersionTLS13, RootCAs: t.keys.authority, ServerName: pki.ServerName}
	// A peer that enrols has no certificate yet.
	if certs := peer.ConnectionState().PeerCertificates; len(certs) > 0 {
		as, ok := t.keys.byURI[fmt.Sprint(certs[0].URIs)]
		if !ok {
			return nil, false, fmt.Errorf("no certificate for %s", certs[0].URIs)
		}
		config.Certificates, metered = []tls.Certificate{as.cert}, as.metered
	}
	server, err := (&tls.Dialer{Config: config}).DialContext(ctx, "tcp", t.target)
	if err != nil {
		return nil, false, err
	}
	context.AfterFunc(ctx, func() { server.Close() })
	return &link{peer: peer, server: server, meter: t.meter, depths: map[uint64]int{}}, metered, nil
}

// link is a connection between a peer and a server. It relies on each Write being atomic, as
// that of a tls.Conn is.
type link struct {
	peer, server io.ReadWriter
	meter        *meter
	// held has a goroutine for each delayed reply. The server's limit on the requests in flight
	// bounds them.
	held sync.WaitGroup

	mu     sync.Mutex
	depths map[uint64]int // of the measured requests without a reply, by ID
}

// frame is a whole frame of package wire.
type frame []byte

func (f frame) id() uint64    { return binary.LittleEndian.Uint64(f[atID:]) }
func (f frame) flags() uint16 { return binary.LittleEndian.Uint16(f[atFlags:]) }

func readFrame(r io.Reader) (frame, error) {
	var head [wire.HeaderSize]byte
	if _, err := io.ReadFull(r, head[:]); err != nil {
		return nil, err
	}
	body, payload := binary.LittleEndian.Uint32(head[atBodyLen:]), binary.LittleEndian.Uint32(head[atPayloadLen:])
	if body > wire.MaxBody || payload > wire.MaxPayload {
		return nil, fmt.Errorf("invalid frame header % x", head)
	}
	f := make(frame, len(head)+int(body+payload))
	_, err := io.ReadFull(r, f[copy(f, head[:]):])
	return f, err
}

// take removes a request from depths. It returns its depth, or 0 if it was not there.
func (l *link) take(id uint64) int {
	l.mu.Lock()
	defer l.mu.Unlock()
	depth := l.depths[id]
	delete(l.depths, id)
	return depth
}

func (l *link) forwardRequests() {
	for {
		f, err := readFrame(l.peer)
		if err != nil {
			return
		}
		switch f.flags() {
		case flagsRequest:
			if depth := l.meter.request(wire.Op(f[atOp])); depth > 0 {
				l.mu.Lock()
				l.depths[f.id()] = depth
				l.mu.Unlock()
			}
		case flagCancel:
			// The peer no longer waits for this reply, so the wave must not either.
			if l.take(f.id()) > 0 {
				l.meter.transit(-1)
			}
		}
		if _, err := l.server.Write(f); err != nil {
			return
		}
	}
}

// forwardReplies calls passed after each reply that it has not delayed. The first is the hello.
func (l *link) forwardReplies(passed func()) {
	for {
		f, err := readFrame(l.server)
		if err != nil {
			return
		}
		if depth := l.take(f.id()); depth > 0 {
			// Heartbeats overtake the held replies, so the front end keeps its leases.
			l.held.Go(func() {
				l.meter.hold(depth)
				_, _ = l.peer.Write(f) // If the peer is gone, forwardRequests ends the link.
				l.meter.transit(-1)
			})
			continue
		}
		if _, err := l.peer.Write(f); err != nil {
			return
		}
		passed()
	}
}
