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
		AtConnectionLimit: g.AtConnectionLimit,
	}
}

// GatewayFromPB checks and converts a gateway from the wire.
func GatewayFromPB(m *wirepb.Gateway) (cfs.Gateway, error) {
	r := refusal{op: "decode gateway"}
	g := cfs.Gateway{
		Session: cfs.SessionID(m.GetSession()), Name: r.label("name", m.GetName()),
		Protocol: m.GetProtocol(), Addr: m.GetAddr(), MetricsAddr: m.GetMetricsAddr(),
		AtConnectionLimit: m.GetAtConnectionLimit(),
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

// AccessKeyToPB converts an access key for the wire.
func AccessKeyToPB(k cfs.AccessKey) *wirepb.AccessKey {
	return &wirepb.AccessKey{
		Id: k.ID, Secret: k.Secret, Name: []byte(k.Name), Uid: k.UID, Gid: k.GID, Groups: k.Groups, CreatedNs: k.CreatedNS,
	}
}

// AccessKeyFromPB converts an access key from the wire. Requests and listings carry partial keys,
// so a receiver that needs a whole one calls its Check method.
func AccessKeyFromPB(m *wirepb.AccessKey) cfs.AccessKey {
	return cfs.AccessKey{
		ID: m.GetId(), Secret: m.GetSecret(), Name: string(m.GetName()),
		UID: m.GetUid(), GID: m.GetGid(), Groups: m.GetGroups(), CreatedNS: m.GetCreatedNs(),
	}
}
