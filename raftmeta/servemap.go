package raftmeta

import (
	"context"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/mapdelta"
	"github.com/claudefs/claudefs/raftmeta/internal/tenants"
	"github.com/claudefs/claudefs/wire"
	"github.com/claudefs/claudefs/wire/wirepb"
)

// isMapFetch reports whether a query for the map is answered from memory. Administrators and
// servers of older releases read the state.
func isMapFetch(m *wirepb.Query, p *wire.Peer) bool {
	return m.Kind == uint32(cfs.QueryMap) &&
		(m.SparseMap || m.KnownMapVersion != 0 || p != nil && (p.Role == cfs.RoleClient || p.Role == cfs.RoleGateway))
}

// fetchMap answers a query for the map from memory, because all clients and servers ask after each
// change. The result is linearizable, except for the fields that change without a new version.
func (n *Node) fetchMap(ctx context.Context, p *wire.Peer, q *wirepb.Query) (*wirepb.Answer, error) {
	if err := n.confirm(ctx, "query"); err != nil {
		return nil, err
	}
	ls := n.leading.Load()
	if ls == nil {
		return nil, n.notLeader("query")
	}
	n.metrics.reads.Inc()
	for {
		m := n.Map()
		n.maps.Observe(m)
		current := *m
		if err := confine(n, p, (*tenants.Gate).Describe, &current); err != nil {
			return nil, err
		}
		// A running client must go on following the map, or every snapshot would wait for it.
		if err := tenants.CheckClient(p, current.Confinement); err != nil && q.KnownMapVersion == 0 {
			return nil, err
		}
		if !q.SparseMap {
			current.Devices = ls.topology.WithUsage(m).Devices
		}
		if pb, err := n.maps.Encode(&current, q); err != mapdelta.ErrStale {
			return &wirepb.Answer{Map: pb}, err
		}
	}
}
