package node

import (
	"context"
	"math"
	"slices"
	"sync"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/pki"
	"github.com/claudefs/claudefs/wire"
	"github.com/claudefs/claudefs/wire/wirepb"
)

const (
	// maxReservations bounds the node IDs that a leader remembers having offered.
	maxReservations = 1024
	// maxReservationKey bounds the address or token ID in a join query, in bytes.
	maxReservationKey = 512
)

// serveJoinQuery responds to the join query of a new server.
func (n *Node) serveJoinQuery(ctx context.Context, q *wirepb.JoinQuery) (wire.Response, error) {
	offer := &wirepb.JoinOffer{Site: uint32(n.cfg.Site), SiteName: n.cfg.SiteName, ReplicationTarget: n.cfg.ReplicationTarget}
	var err error
	if len(q.Proof) > 0 {
		err = n.offerSeeds(q, offer)
	} else {
		err = n.offerNodeID(ctx, q, offer)
	}
	if err != nil {
		return wire.Response{}, err
	}
	return wire.Response{Body: &wirepb.EnrolReply{ClusterId: n.cfg.ClusterID, Offer: offer}}, nil
}

// offerSeeds gives the seed list to a server that knows the bootstrap secret, while the cluster is
// forming. That ends when node 1 moves the CA's key into the replicated state.
func (n *Node) offerSeeds(q *wirepb.JoinQuery, offer *wirepb.JoinOffer) error {
	const op = "join"
	formed := cfs.Errorf(op, cfs.Denied, `the cluster has formed and no longer accepts the bootstrap secret: `+
		`use a token from "cfs admin token create --role storage", which starts with %q`, tokenPrefix)
	if !n.cfg.TLS || n.cfg.joined || n.raft.Map().CA != "" {
		return formed
	}
	if n.cfg.NodeID != 1 {
		return wire.NotLeaderError(op, n.cfg.Seeds[0])
	}
	ca, err := n.trust.store.Authority()
	switch secret := n.trust.secret; {
	case err != nil:
		return err
	case ca.Key == nil || len(n.cfg.Seeds) == 1:
		return formed
	case !pki.SameProof(q.Proof, pki.SeedProof(secret, ca.Cert, q.Nonce, 0)):
		return cfs.E(op, cfs.Denied, errWrongSecret)
	default:
		offer.Seeds, offer.Proof = n.cfg.Seeds, pki.AuthorityProof(secret, ca.Cert, q.Nonce)
		return nil
	}
}

// offerNodeID has the leader reserve an unused node ID for the holder of a storage token.
func (n *Node) offerNodeID(ctx context.Context, q *wirepb.JoinQuery, offer *wirepb.JoinOffer) error {
	const op = "join"
	raft := n.raft.raft.Load()
	if raft == nil || !raft.Leads() {
		return wire.NotLeaderError(op, n.leader.believed())
	}
	key := q.Addr
	if n.cfg.TLS {
		key = q.TokenId
		a, err := n.ask(ctx, &cfs.Query{Kind: cfs.QueryTokens})
		if err != nil {
			return err
		}
		if !slices.ContainsFunc(a.Tokens, func(t cfs.Token) bool { return t.ID == key && t.Role == cfs.RoleStorage }) {
			return cfs.Errorf(op, cfs.Denied, `the token is not an unused storage token: create one with "cfs admin token create --role storage"`)
		}
	}
	m := raft.Map()
	highest := n.cfg.NodeID
	for id := range raft.MemberAddrs() { // includes seed nodes that have not started yet
		highest = max(highest, id)
	}
	for _, node := range m.Nodes {
		highest = max(highest, node.ID)
	}
	for _, d := range m.Devices { // includes those of removed servers
		highest = max(highest, d.ID.Node())
	}
	id := n.offered.reserve(key[:min(len(key), maxReservationKey)], highest)
	if id == 0 {
		return cfs.Errorf(op, cfs.NoSpace, "the highest node ID is in use: choose a free one with --node-id")
	}
	offer.NodeId = uint32(id)
	return nil
}

// reservations keeps servers that join at the same time from being offered the same node ID. It is
// not replicated, because it only has to last until the enrolment registers the ID.
type reservations struct {
	mu    sync.Mutex
	last  cfs.NodeID
	byKey map[string]cfs.NodeID
}

// reserve returns an ID above highest, or 0 if there is none. A retry with the same key gets the
// same ID, as long as no higher one has come into use.
func (r *reservations) reserve(key string, highest cfs.NodeID) cfs.NodeID {
	r.mu.Lock()
	defer r.mu.Unlock()
	if id := r.byKey[key]; id > highest {
		return id
	}
	if r.last = max(r.last, highest); r.last == math.MaxUint16 {
		return 0
	}
	if r.byKey == nil || len(r.byKey) == maxReservations {
		r.byKey = map[string]cfs.NodeID{}
	}
	r.last++
	r.byKey[key] = r.last
	return r.last
}
