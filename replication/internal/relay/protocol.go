package relay

import (
	"context"
	"encoding/binary"
	"errors"
	"net"

	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/mem"
)

// Names in the gRPC protocol.
const (
	Service  = "claudefs.conduit.v1.Conduit"
	Method   = "Relay"
	ALPN     = "h2"
	ClaimKey = "cfs-claim-bin" // request header: Claim.Bytes
	PeerKey  = "cfs-peer"      // response header: the other site's name
	// BulkLanesKey is a response header: the number of bulk lanes that the conduit relays. Conduits
	// that lack it relay one.
	BulkLanesKey = "cfs-bulk-lanes"
)

// Joined is the message by which the conduit announces the other site. Until then it sends empty
// messages as heartbeats, and afterwards only the other site's messages.
const Joined = "joined"

// Limits of both ends.
const (
	// WindowBytes is the flow-control window, and so the most that a receiver buffers for a stream.
	// gRPC renews a window after a quarter of it, which leaves at least 66 MiB in flight.
	WindowBytes = 88 << 20
	// MaxMessageBytes bounds a gRPC message.
	MaxMessageBytes = 2 * BatchBytes
	// MaxHeaderBytes bounds the headers or trailers of a stream.
	MaxHeaderBytes = 8 << 10
)

// Lane identifies one of the connections between two sites.
type Lane uint8

// The lanes. A Probe is only authenticated, and never joined to the other site.
const (
	Changes Lane = iota
	Bulk
	Probe
)

const (
	// MaxBulkLanes is the number of bulk lanes. One goroutine decrypts each, which takes up to 1.5 s
	// for a GB.
	MaxBulkLanes = 6
	// LaneLimit is one more than the highest lane.
	LaneLimit = Probe + MaxBulkLanes
)

// BulkLane returns the bulk lane with an index below MaxBulkLanes. All but the first follow Probe.
func BulkLane(index int) Lane {
	if index == 0 {
		return Bulk
	}
	return Probe + Lane(index)
}

// String returns the lane's name for logs and metrics. All bulk lanes have the same.
func (l Lane) String() string {
	switch l {
	case Changes:
		return "changes"
	case Probe:
		return "probe"
	}
	return "bulk"
}

// Claim is a server's request to represent its site on one lane.
type Claim struct {
	Lane    Lane
	Term    uint64   // A lower term cannot replace a higher one.
	Cluster [16]byte // distinguishes two clusters that use the same site name
}

// Bytes returns the encoded claim.
func (c Claim) Bytes() []byte {
	return append(binary.LittleEndian.AppendUint64([]byte{byte(c.Lane)}, c.Term), c.Cluster[:]...)
}

// ParseClaim reverses Claim.Bytes. It ignores trailing bytes, which later versions may add.
func ParseClaim(b []byte) (Claim, error) {
	var c Claim
	if _, err := binary.Decode(b, binary.LittleEndian, &c); err != nil || c.Lane >= LaneLimit {
		return Claim{}, errors.New("malformed " + ClaimKey + " header")
	}
	return c, nil
}

// Codec is a gRPC codec for messages of type *mem.BufferSlice, which it never copies. Sending a
// message frees it, and the receiver of a message must free it.
type Codec struct{}

// Name implements encoding.CodecV2.
func (Codec) Name() string { return "raw" }

// Marshal implements encoding.CodecV2.
func (Codec) Marshal(v any) (mem.BufferSlice, error) { return *v.(*mem.BufferSlice), nil }

// Unmarshal implements encoding.CodecV2.
func (Codec) Unmarshal(data mem.BufferSlice, v any) error {
	data.Ref()
	*v.(*mem.BufferSlice) = data
	return nil
}

// Credentials adapts a function that secures a connection to credentials.TransportCredentials.
type Credentials func(raw net.Conn) (net.Conn, credentials.AuthInfo, error)

// ClientHandshake calls f.
func (f Credentials) ClientHandshake(_ context.Context, _ string, raw net.Conn) (net.Conn, credentials.AuthInfo, error) {
	return f(raw)
}

// ServerHandshake calls f.
func (f Credentials) ServerHandshake(raw net.Conn) (net.Conn, credentials.AuthInfo, error) {
	return f(raw)
}

// Info reports TLS.
func (f Credentials) Info() credentials.ProtocolInfo {
	return credentials.ProtocolInfo{SecurityProtocol: "tls"}
}

// Clone returns f.
func (f Credentials) Clone() credentials.TransportCredentials { return f }

// OverrideServerName does nothing, because keys are pinned.
func (f Credentials) OverrideServerName(string) error { return nil }
