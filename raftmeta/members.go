package raftmeta

import (
	"maps"
	"time"

	pb "go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/raftmeta/fsm"
	"github.com/claudefs/claudefs/raftmeta/internal/control"
	"github.com/claudefs/claudefs/raftmeta/kv"
)

const (
	// firstIndex is where the log of a cluster begins: a replica without state is before
	// that, so that it is never given entries alone.
	firstIndex = 1
	// changeTimeout bounds one change of the membership, from its proposal to its effect.
	changeTimeout = 5 * time.Second
)

// ErrRemoved is the failure of a replica that the cluster has removed: its directory
// means nothing any more.
var ErrRemoved = cfs.Errorf("replica", cfs.NotFound, "removed from the voters")

// confOf returns the Raft configuration with the given members.
func confOf(members []fsm.Member) *pb.ConfState {
	c := &pb.ConfState{}
	for _, m := range members {
		if m.Learner {
			c.Learners = append(c.Learners, uint64(m.ID))
		} else {
			c.Voters = append(c.Voters, uint64(m.ID))
		}
	}
	return c
}

// newRoster finds the addresses: that of the map where a node has told one, since nodes move.
func newRoster(m *cfs.Map, members []fsm.Member, more map[cfs.NodeID]string) *control.Roster {
	r := &control.Roster{Members: members, Addrs: map[cfs.NodeID]string{}}
	if len(members) == 0 { // a learner without a state
		maps.Copy(r.Addrs, more)
	}
	for _, v := range members {
		r.Addrs[v.ID] = v.Addr
	}
	for _, v := range m.Nodes {
		if r.Find(v.ID) != nil && v.Addr != "" {
			r.Addrs[v.ID] = v.Addr
		}
	}
	return r
}

// followRoster takes connections to new members up, and drops those of others.
// It runs in the loop, and before it.
func (l *loop) followRoster() {
	addrs := l.addresses()
	old := l.n.peersNow()
	peers := map[cfs.NodeID]*peer{}
	for id, addr := range addrs {
		switch p := old[id]; {
		case id == l.n.cfg.NodeID:
		case p != nil && p.addr == addr:
			peers[id] = p
		default:
			peers[id] = l.newPeer(id, addr)
		}
	}
	for id, p := range old {
		if peers[id] != p {
			p.timer.Stop()
		}
	}
	l.n.peers.Store(&peers)
}

// peersNow are the other members; the map is never changed in place.
func (n *Node) peersNow() map[cfs.NodeID]*peer {
	if p := n.peers.Load(); p != nil {
		return *p
	}
	return nil
}

// member is the peer of an id, nil for none.
func (n *Node) member(id cfs.NodeID) *peer { return n.peersNow()[id] }

// Voters are the addresses of the voters as this node has applied them.
func (n *Node) Voters() []string {
	var out []string
	r := n.roster.Load()
	for _, m := range r.Members {
		if !m.Learner {
			out = append(out, r.Addrs[m.ID])
		}
	}
	return out
}

// votes reports that this node is a voter as far as it has applied.
func (n *Node) votes() bool {
	m := n.roster.Load().Find(n.cfg.NodeID)
	return m != nil && !m.Learner
}

// alone reports that this node is the only voter as far as it has applied.
func (n *Node) alone() bool { return n.votes() && n.roster.Load().Voters() == 1 }

// Member reports whether this node has a part in the log as it has applied it.
func (n *Node) Member() bool { return n.roster.Load().Find(n.cfg.NodeID) != nil }

// memberChange is one step from a membership to the next.
type memberChange struct {
	member fsm.Member
	gone   bool
}

func (c *memberChange) encode() (*pb.ConfChangeV2, error) {
	kind := pb.ConfChangeAddNode
	switch {
	case c.gone:
		kind = pb.ConfChangeRemoveNode
	case c.member.Learner:
		kind = pb.ConfChangeAddLearnerNode
	}
	return &pb.ConfChangeV2{
		Changes: []*pb.ConfChangeSingle{{Type: kind.Enum(), NodeId: new(uint64(c.member.ID))}},
		Context: fsm.EncodeMember(&c.member),
	}, nil
}

// decodeChange reads the log entry of a change.
func decodeChange(e *pb.Entry) (*memberChange, *pb.ConfChangeV2, error) {
	const op = "decode membership change"
	var cc pb.ConfChangeV2
	if err := proto.Unmarshal(e.GetData(), &cc); err != nil {
		return nil, nil, cfs.E(op, cfs.Corrupt, err)
	}
	if len(cc.Changes) != 1 {
		return nil, nil, cfs.Errorf(op, cfs.Unsupported, "%d changes in one step are not supported", len(cc.Changes))
	}
	m, ok := fsm.DecodeMember(cc.Context)
	if !ok || uint64(m.ID) != cc.Changes[0].GetNodeId() {
		return nil, nil, cfs.Errorf(op, cfs.Corrupt, "invalid member record")
	}
	c := &memberChange{member: *m, gone: cc.Changes[0].GetType() == pb.ConfChangeRemoveNode}
	if learner := cc.Changes[0].GetType() == pb.ConfChangeAddLearnerNode; !c.gone && learner != m.Learner {
		return nil, nil, cfs.Errorf(op, cfs.Corrupt, "the member record does not match the Raft change")
	}
	return c, &cc, nil
}

// applyChange brings a change of the membership into effect: in the state, in the
// same batch as all else of its index, and in Raft.
func (l *loop) applyChange(b kv.Batch, e *pb.Entry, eff *effects) error {
	c, cc, err := decodeChange(e)
	if err != nil {
		return err
	}
	if err := fsm.ChangeMember(b, e.GetIndex(), &c.member, c.gone); err != nil {
		return err
	}
	l.conf = l.raft.ApplyConfChange(cc)
	l.round.again()
	l.n.hold.unsure()
	eff.mapChanged = true
	eff.removed = eff.removed || c.gone && c.member.ID == l.n.cfg.NodeID
	l.n.log.Info("membership changed", "member", c.member.ID, "addr", c.member.Addr, "learner", c.member.Learner, "removed", c.gone,
		"voters", l.conf.GetVoters(), "learners", l.conf.GetLearners())
	return nil
}

// loadRoster publishes the membership in the state.
func (n *Node) loadRoster(m *cfs.Map, r fsm.Reader) error {
	members, err := fsm.ReadMembers(r)
	if err == nil {
		n.roster.Store(newRoster(m, members, n.cfg.Peers))
		n.followVoters()
	}
	return err
}

// foundMembers are the voters that a cluster starts with.
func (c *Config) foundMembers() []fsm.Member {
	var out []fsm.Member
	for i, addr := range c.Seeds {
		out = append(out, fsm.Member{ID: cfs.NodeID(i + 1), Addr: addr})
	}
	return out
}

// Knows reports whether a node is a member or is in the map. Its certificate is valid only then.
func (n *Node) Knows(id cfs.NodeID) bool { return n.roster.Load().Knows(n.Map(), id) }
