package wire

import (
	"net"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/wire/wirepb"
)

// maxProtocol bounds the name of a gateway's protocol, in bytes.
const maxProtocol = 16

// GatewayToPB converts a gateway for the wire.
func GatewayToPB(g cfs.Gateway) *wirepb.Gateway {
	return &wirepb.Gateway{
		Session: uint64(g.Session), Name: []byte(g.Name), Protocol: g.Protocol, Addr: g.Addr, MetricsAddr: g.MetricsAddr,
	}
}

// GatewayFromPB checks and converts a gateway from the wire.
func GatewayFromPB(m *wirepb.Gateway) (cfs.Gateway, error) {
	r := refusal{op: "decode gateway"}
	g := cfs.Gateway{
		Session: cfs.SessionID(m.GetSession()), Name: r.label("name", m.GetName()),
		Protocol: m.GetProtocol(), Addr: m.GetAddr(), MetricsAddr: m.GetMetricsAddr(),
	}
	isAddr := func(addr string) bool {
		_, _, err := net.SplitHostPort(addr)
		return err == nil && len(addr) <= cfs.MaxName
	}
	r.check(g.Protocol != "" && len(g.Protocol) <= maxProtocol, "the protocol's name must have 1 to %d bytes", maxProtocol)
	r.check(isAddr(g.Addr), "invalid address %.64q: want HOST:PORT", g.Addr)
	r.check(g.MetricsAddr == "" || isAddr(g.MetricsAddr), "invalid metrics address %.64q: want HOST:PORT", g.MetricsAddr)
	return g, r.err
}
