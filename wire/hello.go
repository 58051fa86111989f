package wire

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"net"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/version"
	"github.com/claudefs/claudefs/wire/wirepb"
)

// Feature bits of a hello. A side refuses a peer that lacks one of requiredFeatures;
// later bits say what may be used when both sides have them.
const (
	// FeatureBase is the operations OpHello to OpSnapshot.
	FeatureBase uint64 = 1 << iota
	// FeatureOneWay is one-way frames, in which OpRaft comes.
	FeatureOneWay

	features         = FeatureBase | FeatureOneWay
	requiredFeatures = features
)

// maxHello bounds the body of a hello: a stranger gets no more memory than this, in bytes.
const maxHello = 4 << 10

// maxHelloName bounds each string of a hello, in bytes.
const maxHelloName = 255

// Identity is what a side tells of itself when a connection is made.
type Identity struct {
	ClusterID string // "" from a client that takes any cluster
	NodeID    cfs.NodeID
	Name      string // for logs: a host name or a mount point
	// Levels is the range of feature levels to announce. The default is cfs.SupportedLevels.
	Levels cfs.LevelRange
	// MasterKey and PreviousMasterKey are the fingerprints of a server's master keys, or zero.
	MasterKey, PreviousMasterKey [8]byte
	// Admin asks for one of the connections that a server reserves for administration. The server
	// ignores it if the certificate is a client's or a gateway's.
	Admin bool
}

// connKind is what a client asks for in its hello.
type connKind int

const (
	connPlain    connKind = iota
	connOptional          // the client has another connection that it can use instead
	connSerial
)

// Peer is the other side of a connection.
type Peer struct {
	NodeID    cfs.NodeID // 0: a client
	ClusterID string
	Name      string
	Addr      string
	Features  uint64         // bits that both sides have
	Version   string         // of the peer's build
	Levels    cfs.LevelRange // feature levels that the peer supports
	// Recoveries is the cluster's recovery count as a server knew it when the connection was made.
	Recoveries uint32
	// ClusterIdentity is the cfs.Map.Identity of a server's cluster, or zero if it announced none.
	ClusterIdentity cfs.UUID
	// MasterKey and PreviousMasterKey are those of the peer's Identity. RequiredMasterKey is the
	// result of a server's ServerConfig.RequiredMasterKey.
	MasterKey, PreviousMasterKey, RequiredMasterKey [8]byte

	// Of the certificate, or of the process at the other end of a unix socket.
	Role      cfs.Role
	Key       string     // the id of the certificate's key, "" without one
	Certified cfs.NodeID // the server that the certificate is of, 0 for none
	Expires   int64      // see cfs.Principal
	Grant     cfs.GrantID

	maxInFlight     int    // of a server
	serial          bool   // the hello asks for, or agrees to, a serial connection
	admin, optional bool   // as in the hello
	relay           string // as in the hello

	route, located *Route // as in the hello, or nil
	locate         string
	hasRoutes      *bool // nil if the server has no directory
}

// String is the form for logs and errors: the address, and who says to be there.
func (p *Peer) String() string {
	if p.Name == "" {
		return p.Addr
	}
	return fmt.Sprintf("%s (%s)", p.Addr, p.Name)
}

// helloToPB is id as a message; maxInFlight is 0 from a client.
func helloToPB(id Identity, maxInFlight int) *wirepb.Hello {
	levels := cmp.Or(id.Levels, cfs.SupportedLevels())
	return &wirepb.Hello{
		Version: version.String(), MinLevel: uint32(levels.Min), MaxLevel: uint32(levels.Max),
		ClusterId: id.ClusterID, NodeId: uint32(id.NodeID), Features: features,
		Name: validUTF8(id.Name[:min(len(id.Name), maxHelloName/2)]), MaxInFlight: uint32(maxInFlight),
		MasterKey: fingerprintToPB(id.MasterKey), PreviousMasterKey: fingerprintToPB(id.PreviousMasterKey),
		Admin: id.Admin,
	}
}

// fingerprintToPB returns nil for the zero fingerprint.
func fingerprintToPB(f [8]byte) []byte {
	if f == [8]byte{} {
		return nil
	}
	return f[:]
}

// helloFromPB checks a hello from addr against this side's identity.
func helloFromPB(body []byte, own Identity, addr string) (*Peer, error) {
	op := "hello from " + addr
	var m wirepb.Hello
	if err := proto.Unmarshal(body, &m); err != nil {
		return nil, cfs.E(op, cfs.BadRequest, err)
	}
	switch {
	case m.NodeId > math.MaxUint16:
		return nil, cfs.Errorf(op, cfs.BadRequest, "invalid node id %d", m.NodeId)
	case len(m.ClusterId) > maxHelloName || len(m.Name) > maxHelloName:
		return nil, cfs.Errorf(op, cfs.BadRequest, "name is longer than %d bytes", maxHelloName)
	case len(m.Version) > maxHelloName || strings.ContainsFunc(m.Version, func(r rune) bool { return r <= ' ' || r > '~' }):
		return nil, cfs.Errorf(op, cfs.BadRequest, "invalid version: want at most %d printable ASCII characters", maxHelloName)
	case len(m.ClusterIdentity) != 0 && len(m.ClusterIdentity) != len(cfs.UUID{}):
		return nil, cfs.Errorf(op, cfs.BadRequest, "invalid cluster identity length %d", len(m.ClusterIdentity))
	case m.ClusterId != "" && own.ClusterID != "" && m.ClusterId != own.ClusterID:
		return nil, cfs.Errorf(op, cfs.WrongCluster, "the sender belongs to cluster %q, but the receiver to %q", m.ClusterId, own.ClusterID)
	case m.Features&requiredFeatures != requiredFeatures:
		return nil, cfs.Errorf(op, cfs.Unsupported, "the peer lacks required feature bits %#x", requiredFeatures&^m.Features)
	}
	p := &Peer{
		NodeID: cfs.NodeID(m.NodeId), ClusterID: m.ClusterId, Name: m.Name, Addr: addr,
		Features: m.Features & features, maxInFlight: int(min(m.MaxInFlight, maxPending)),
		Version: cmp.Or(m.Version, version.Release), Levels: cfs.LevelRange{Min: levelFromPB(m.MinLevel), Max: levelFromPB(m.MaxLevel)},
	}
	p.Recoveries, p.serial, p.optional, p.relay = m.Recoveries, m.Serial, m.Optional, m.Relay
	// The admin command of release 641886e is recognized by its names.
	p.admin = m.Admin || m.Version == "" && (m.Name == "cfs admin" || m.Name == "cfs")
	copy(p.ClusterIdentity[:], m.ClusterIdentity)
	copy(p.MasterKey[:], m.MasterKey)
	copy(p.PreviousMasterKey[:], m.PreviousMasterKey)
	copy(p.RequiredMasterKey[:], m.RequiredMasterKey)
	if p.maxInFlight == 0 {
		p.maxInFlight = defaultInFlight
	}
	if err := p.setRoutes(&m); err != nil {
		return nil, cfs.E(op, cfs.BadRequest, err)
	}
	return p, nil
}

func (p *Peer) setRoutes(m *wirepb.Hello) (err error) {
	p.locate, p.hasRoutes = m.Locate, m.HasRoutes
	if p.route, err = routeFromPB(m.Route); err != nil {
		return err
	}
	if p.route != nil && p.route.Node != p.NodeID {
		return fmt.Errorf("node %d sent the route of node %d", p.NodeID, p.route.Node)
	}
	p.located, err = routeFromPB(m.Located)
	return err
}

// readHello reads the body of the first frame of either side.
func readHello(r *frameReader, wantFlags uint16) ([]byte, error) {
	var h header
	if err := r.next(&h); err != nil {
		return nil, err
	}
	if h.op != OpHello || h.id != 0 || h.flags&^flagError != wantFlags || h.payloadLen != 0 {
		return nil, r.refuse("op", fmt.Sprintf("got %s with flags %#x, want a hello", h.op, h.flags))
	}
	if h.bodyLen > maxHello {
		return nil, r.refuse("body length", fmt.Sprintf("%d exceeds the limit of %d for a hello", h.bodyLen, maxHello))
	}
	body := make([]byte, h.bodyLen)
	if err := r.body(body, &h); err != nil {
		return nil, err
	}
	if h.flags&flagError != 0 {
		return nil, errorFromPB(body)
	}
	return body, nil
}

// connFrame is a frame of the connection itself, as bytes.
func connFrame(op Op, flags uint16, body proto.Message) ([]byte, error) {
	var frames framePool
	f, h, err := frames.make(body, nil)
	if err != nil {
		return nil, err
	}
	h.op, h.flags = op, flags
	h.encode(f.buf)
	return f.buf, nil
}

// greet performs the client's side of the hello exchange, until ctx ends.
func greet(ctx context.Context, nc net.Conn, r *frameReader, own Identity, dir *Directory, kind connKind, relayTo string) (*Peer, error) {
	hello := helloToPB(own, 0)
	dir.ask(hello)
	hello.Serial, hello.Optional, hello.Relay = kind == connSerial, kind == connOptional, relayTo
	frame, err := connFrame(OpHello, 0, hello)
	if err != nil {
		return nil, err
	}
	r.fixed = true
	stop := context.AfterFunc(ctx, func() { nc.SetDeadline(time.Unix(1, 0)) })
	peer, err := func() (*Peer, error) {
		if _, err := nc.Write(frame); err != nil {
			return nil, err
		}
		body, err := readHello(r, flagReply)
		if err != nil && r.pos == 0 && isForeign(r.buf[:r.w]) {
			return nil, cfs.E("", cfs.KindOf(err), errNotClaudeFS)
		}
		if remote, ok := err.(*RemoteError); ok && remote.Kind == cfs.Denied {
			remote.Op = "rejected by the server" // Its own words only name this side's address.
		}
		if err != nil {
			return nil, err
		}
		return helloFromPB(body, own, r.peer)
	}()
	if !stop() && err == nil {
		err = ctx.Err()
	}
	nc.SetDeadline(time.Time{})
	r.fixed = false
	return peer, err
}
