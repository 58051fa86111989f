package raftmeta

import (
	"context"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/raftmeta/internal/tenants"
	"github.com/claudefs/claudefs/wire"
	"github.com/claudefs/claudefs/wire/wirepb"
)

// isClientMapQuery reports whether a query is a client's request for the cluster map.
func isClientMapQuery(m *wirepb.Query, p *wire.Peer) bool {
	return m.Kind == uint32(cfs.QueryMap) &&
		(m.KnownMapVersion != 0 || p != nil && (p.Role == cfs.RoleClient || p.Role == cfs.RoleGateway))
}

// clientMap answers a client's request for the map from memory, because all clients ask after each
// change. Unlike in the state, a device's feed position may be stale there. Clients do not use it.
func (n *Node) clientMap(ctx context.Context, p *wire.Peer, known uint64) (*wirepb.Answer, error) {
	if err := n.confirm(ctx, "query"); err != nil {
		return nil, err
	}
	ls := n.leading.Load()
	if ls == nil {
		return nil, n.notLeader("query")
	}
	n.metrics.reads.Inc()
	current := ls.topology.WithUsage(n.Map())
	if err := confine(n, p, (*tenants.Gate).Describe, current); err != nil {
		return nil, err
	}
	m, err := ls.mapEncoder.Encode(current, known)
	return &wirepb.Answer{Map: m}, err
}
