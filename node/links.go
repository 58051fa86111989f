package node

import (
	"context"
	"slices"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/ctxtime"
	"github.com/claudefs/claudefs/wire"
	"github.com/claudefs/claudefs/wire/wirepb"
)

const (
	// linkInterval is the pause between two checks of the links to the other servers.
	linkInterval = time.Second
	// badLinkChecks is the number of consecutive failures that make a link bad. By then the map has
	// a dead server down.
	badLinkChecks = 3
)

// mayRelay lets a client reach a voter, and nothing else, through this server.
func (n *Node) mayRelay(p *wire.Peer, addr string) bool {
	isTarget := func(v cfs.Node) bool { return v.Voter && v.Addr == addr && v.ID != n.cfg.NodeID }
	return slices.ContainsFunc(n.raft.Map().Nodes, isTarget) && (!n.cfg.TLS || n.trust.allow(p, wire.OpCommand) == nil)
}

// watchLinks finds the servers that are up but unreachable from here, until ctx ends. Such a link
// is unused until the leader or a device fails. An idle connection's keepalives do the checking.
func (n *Node) watchLinks(ctx context.Context) {
	failures := map[cfs.NodeID]int{}
	for ctxtime.Sleep(ctx, linkInterval); ctx.Err() == nil; ctxtime.Sleep(ctx, linkInterval) {
		var bad []uint32
		for _, v := range n.raft.Map().Nodes {
			var err error
			if v.State == cfs.StateUp && v.ID != n.cfg.NodeID {
				_, err = n.pools[0].Conn(ctx, v.Addr)
			}
			if failures[v.ID]++; err == nil {
				delete(failures, v.ID)
			} else if failures[v.ID] >= badLinkChecks {
				bad = append(bad, uint32(v.ID))
			}
		}
		n.unreachable.Store(&bad)
	}
}

// pingPeer makes one round trip on the connection that watchLinks keeps open.
func (n *Node) pingPeer(ctx context.Context, addr string) error {
	_, err := n.pools[0].Call(ctx, addr, wire.OpPing, &wirepb.Empty{}, nil, nil, nil)
	return err
}
