package link

import (
	"context"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/binary"
	"encoding/json"
	"errors"
	"io"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/replication/internal/relay"
)

const (
	// MaxHello bounds a hello, in bytes.
	MaxHello = 16 << 10
	// maxMessageBytes bounds a handshake message: a hello in base64, or an escaped error text.
	maxMessageBytes = 2 * MaxHello
	// maxRounds is the number of rounds that a new pairing takes.
	maxRounds = 3
	// protocol is the ALPN name of the end-to-end protocol.
	protocol = "cfs-link/1"
)

// message is a handshake message. The sites exchange them in lockstep, and either may send an
// error instead.
type message struct {
	Proof     []byte   `json:"proof,omitempty"`
	Hello     []byte   `json:"hello,omitempty"`
	Admit     bool     `json:"admit,omitempty"`
	Joining   bool     `json:"joining,omitempty"`
	BulkLanes int      `json:"bulk_lanes,omitempty"`
	ErrorKind cfs.Kind `json:"error_kind,omitempty"`
	Error     []byte   `json:"error,omitempty"`
}

func readMessage(r io.Reader) (m message, err error) {
	var size uint32
	if err := binary.Read(r, binary.LittleEndian, &size); err != nil {
		return m, err
	}
	if size > maxMessageBytes {
		return m, errProtocol("handshake message of %d bytes exceeds the limit of %d", size, maxMessageBytes)
	}
	b := make([]byte, size)
	if _, err := io.ReadFull(r, b); err != nil {
		return m, err
	}
	if json.Unmarshal(b, &m) != nil || len(m.Hello) > MaxHello || len(m.Error) > maxErrorText {
		return message{}, errProtocol("invalid handshake message")
	}
	return m, nil
}

func writeMessage(w io.Writer, m message) error {
	b, err := json.Marshal(m)
	if err == nil {
		_, err = w.Write(append(binary.LittleEndian.AppendUint32(nil, uint32(len(b))), b...))
	}
	return err
}

// peerConn is an end-to-end TLS session on one lane.
type peerConn struct {
	*relay.Conn
	stream  *relay.Stream
	key     relay.PrivateKey // of this site's certificate
	peer    string           // a valid name, but not authenticated before the handshake
	peerKey relay.PublicKey
	binding []byte // a secret that is unique to the session
	// bulkLanes is the number of bulk lanes that the handshake has agreed on.
	bulkLanes int
}

// secure starts TLS inside a joined stream. The site with the lower name is the client.
func secure(ctx context.Context, stream *relay.Stream, trust Trust) (*peerConn, error) {
	config, err := trust.r.Key.TLSConfig(trust.Site(), protocol)
	if err != nil {
		return nil, err
	}
	c := &peerConn{stream: stream, key: trust.r.Key}
	if c.Conn, err = relay.Secure(ctx, stream, config, trust.Site() < stream.Peer()); err != nil {
		return nil, cfs.E("TLS handshake with "+stream.Peer(), cfs.Unavailable, err)
	}
	state := c.ConnectionState()
	if c.binding, err = state.ExportKeyingMaterial("EXPORTER-claudefs-link", nil, sha256.Size); err != nil {
		return nil, cfs.E("TLS handshake with "+stream.Peer(), cfs.Unavailable, err)
	}
	c.peer, c.peerKey = c.Peer()
	if err := relay.CheckName(c.peer); err != nil {
		return nil, c.refuse(cfs.Errorf("", cfs.Denied, "wrong certificate: %v", err))
	}
	return c, nil
}

// exchange sends m and returns the peer's message of the same turn. If failure is not nil, it
// sends that instead and returns it.
func (c *peerConn) exchange(m message, failure error) (message, error) {
	if failure != nil {
		return message{}, c.refuse(failure)
	}
	if err := writeMessage(c, m); err != nil {
		return message{}, err
	}
	reply, err := readMessage(c)
	if err == nil && reply.ErrorKind != cfs.KindOK {
		remote := decodeError(reply.ErrorKind, reply.Error)
		err = asRefusal(cfs.Errorf("", reply.ErrorKind, "refused by %s: %w", c.peer, remote))
	}
	return reply, err
}

// refuse tells the peer why the handshake ends, and returns that error.
func (c *peerConn) refuse(cause error) error {
	var m message
	m.ErrorKind, m.Error = encodeError(cause)
	if writeMessage(c, m) == nil {
		c.stream.Drain()
	}
	return asRefusal(cause)
}

// handshake authenticates the peer, completes a pending pairing and exchanges hellos.
func (c *peerConn) handshake(ctx context.Context, cfg *Config) (Peer, error) {
	for range maxRounds {
		trust, peer, err := c.greet(ctx, cfg)
		if err != nil {
			return Peer{}, err
		}
		if _, err := c.exchange(message{}, cfg.Check(peer)); err != nil {
			return Peer{}, err
		}
		switch peer.Pairing {
		case Established:
			return peer, nil
		case Admit:
			err = cfg.Pair(ctx, peer, trust, trust.admit(c.peer, c.peerKey))
		case Admitted:
			err = cfg.Pair(ctx, peer, trust, trust.confirm())
		}
		if _, err := c.exchange(message{}, err); err != nil {
			return Peer{}, err
		}
	}
	return Peer{}, cfs.Errorf("", cfs.Unavailable, "the pairing with %s changed during the handshake", c.peer)
}

// greet begins a round. It sends the hello only to an authenticated peer.
func (c *peerConn) greet(ctx context.Context, cfg *Config) (Trust, Peer, error) {
	trust, hello, err := cfg.Local(ctx)
	switch {
	case err != nil:
	case trust.r.Key != c.key:
		err = cfs.Errorf("", cfs.Unavailable, "the site's key changed during the handshake")
	case len(hello) > MaxHello:
		err = cfs.Errorf("", cfs.TooBig, "hello of %d bytes exceeds the limit of %d", len(hello), MaxHello)
	}
	var own message
	if trust.Joining() && c.peerKey == trust.r.PeerKey {
		own.Proof = c.proof(trust.r.Joined)
	}
	other, err := c.exchange(own, err)
	if err != nil {
		return trust, Peer{}, err
	}
	own = message{Hello: hello, Joining: trust.Joining(), BulkLanes: c.stream.BulkLanes()}
	own.Admit, err = c.authenticate(trust, other.Proof, time.Now())
	if other, err = c.exchange(own, err); err != nil {
		return trust, Peer{}, err
	}
	c.bulkLanes = max(min(own.BulkLanes, other.BulkLanes), 1) // An older peer names none.
	peer := Peer{Site: c.peer, Hello: other.Hello}
	switch {
	case own.Admit:
		peer.Pairing = Admit
	case own.Joining && !other.Admit:
		peer.Pairing = Admitted
	case other.Admit || other.Joining:
		peer.Pairing = Waiting
	}
	return trust, peer, nil
}

// proof shows knowledge of a pairing token. It is useless in any other session.
func (c *peerConn) proof(s secret) []byte {
	mac := hmac.New(sha256.New, s[:])
	mac.Write(c.binding)
	return mac.Sum(nil)
}

// authenticate accepts the known peer, or a new one that proves knowledge of the pairing token. The
// errors name both sites, because both show them.
func (c *peerConn) authenticate(t Trust, proof []byte, now time.Time) (isNew bool, err error) {
	expires := t.InviteExpires()
	switch {
	case c.peer == t.Site():
		return false, errSameSite(c.peer)
	case c.peer == t.Peer() && c.peerKey == t.r.PeerKey:
		return false, nil
	case !expires.IsZero() && hmac.Equal(proof, c.proof(t.r.Invite)):
		if now.After(expires) {
			return false, errExpired(t.Site(), expires)
		}
		return true, nil
	case t.Joining():
		err = errors.New("wrong certificate: " + c.peer + " did not make the pairing token that " + t.Site() + " has, or was unpaired since")
	case len(proof) > 0:
		err = errors.New("the pairing token was already used, or replaced by a newer one: create a new one on " + t.Site())
	case t.Paired():
		err = errors.New("wrong certificate: " + c.peer + " does not have the key that " + t.Site() +
			" was paired with; if it was rebuilt or unpaired, pair the sites again")
	default:
		// Not a refusal: every new pairing passes through this state.
		return false, cfs.Errorf("", cfs.Unavailable, "%s is not paired, and %s has no pairing token from it", t.Site(), c.peer)
	}
	return false, cfs.E("", cfs.Denied, err)
}

// bindTo checks that c leads to the same process as the authenticated session first.
func (c *peerConn) bindTo(first *peerConn) error {
	if c.peerKey == first.peerKey {
		other, err := c.exchange(message{Proof: first.binding}, nil)
		if err != nil || hmac.Equal(other.Proof, first.binding) {
			return err
		}
	}
	return cfs.Errorf("", cfs.Unavailable, "a bulk lane leads to another server than the changes lane")
}
