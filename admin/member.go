package admin

import (
	"context"
	"fmt"

	"github.com/claudefs/claudefs/admin/internal/conn"
	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/wire"
	"github.com/claudefs/claudefs/wire/wirepb"
)

// NodeChange is the result of a change to a server's role or membership.
type NodeChange struct {
	Node  cfs.NodeID `json:"node"`
	Other cfs.NodeID `json:"other,omitempty"` // the voter that replaces Node
	Text  string     `json:"text"`
	Ended bool       `json:"ended"` // the change is known to be complete
}

// memberChange is a request to the leader, and the means to wait for its completion.
type memberChange struct {
	verb        wire.Verb
	node, other cfs.NodeID
	activity    string // shown during the wait
	result      string // returned after the wait
	// poll reports whether the change is complete and, if not, whether it is still in progress.
	poll func(s *conn.State) (complete, active bool)
}

// AddVoter makes a running server a Raft learner, which becomes a voter once it has caught up.
func (c *Client) AddVoter(ctx context.Context, id cfs.NodeID, opt Options) (*NodeChange, error) {
	return c.changeMember(ctx, opt, memberChange{
		verb: wire.VerbVoterAdd, node: id,
		activity: fmt.Sprintf("waiting for node %d to catch up", id),
		result:   fmt.Sprintf("Node %d is a voter.", id),
		poll:     func(s *conn.State) (bool, bool) { return raftRole(s, id) },
	})
}

// ReplaceVoter makes id a voter as AddVoter does, and then removes old from the voters.
func (c *Client) ReplaceVoter(ctx context.Context, old, id cfs.NodeID, opt Options) (*NodeChange, error) {
	return c.changeMember(ctx, opt, memberChange{
		verb: wire.VerbVoterReplace, node: old, other: id,
		activity: fmt.Sprintf("waiting for node %d to catch up", id),
		result:   fmt.Sprintf("Node %d has replaced node %d as a voter.", id, old),
		poll: func(s *conn.State) (bool, bool) {
			oldVotes, _ := raftRole(s, old)
			voter, learner := raftRole(s, id)
			return voter && !oldVotes, voter || learner
		},
	})
}

// RemoveVoter removes a server from the voters. It continues to serve its devices. With Force, it
// proceeds even if the remaining voters have no quorum.
func (c *Client) RemoveVoter(ctx context.Context, id cfs.NodeID, opt Options) (*NodeChange, error) {
	return c.changeMember(ctx, opt, memberChange{
		verb: wire.VerbVoterRemove, node: id,
		activity: fmt.Sprintf("removing node %d from the voters", id),
		result:   fmt.Sprintf("Node %d is no longer a voter.", id),
		poll: func(s *conn.State) (bool, bool) {
			voter, _ := raftRole(s, id)
			return !voter, true
		},
	})
}

// DrainNode removes all devices of a server, as RemoveDevice does for one.
func (c *Client) DrainNode(ctx context.Context, id cfs.NodeID, opt Options) (*NodeChange, error) {
	return c.changeMember(ctx, opt, memberChange{
		verb: wire.VerbNodeDrain, node: id,
		activity: fmt.Sprintf("draining node %d", id),
		result:   fmt.Sprintf("Node %d holds no data and is safe to remove.", id),
		poll: func(s *conn.State) (complete, active bool) {
			complete, active = true, true
			for _, d := range s.Map.Devices {
				if d.ID.Node() == id {
					active = active && d.Leaving()
					complete = complete && d.Leaving() && d.State == cfs.StateOut && !s.HoldsData(d.ID)
				}
			}
			return complete, active
		},
	})
}

// RemoveNode deletes a server from the cluster map. It must be drained, stopped and not a voter.
func (c *Client) RemoveNode(ctx context.Context, id cfs.NodeID) (*NodeChange, error) {
	return c.executeOnNode(ctx, wire.VerbNodeRemove, &wirepb.Admin{Node: uint32(id)})
}

// executeOnNode sends a request about a server that is complete when the leader responds.
func (c *Client) executeOnNode(ctx context.Context, verb wire.Verb, req *wirepb.Admin) (*NodeChange, error) {
	text, err := c.execute(ctx, verb, req)
	if err != nil {
		return nil, err
	}
	return &NodeChange{Node: cfs.NodeID(req.Node), Text: text, Ended: true}, nil
}

func raftRole(s *conn.State, id cfs.NodeID) (voter, learner bool) {
	n, _ := s.Node(id) // An unknown node is neither.
	return n.Voter, n.Learner
}

// changeMember requests a change, and waits for it if opt says so.
func (c *Client) changeMember(ctx context.Context, opt Options, m memberChange) (*NodeChange, error) {
	text, err := c.execute(ctx, m.verb, &wirepb.Admin{Node: uint32(m.node), Other: uint32(m.other), Force: opt.Force})
	if err != nil {
		return nil, err
	}
	if !opt.Wait {
		return &NodeChange{Node: m.node, Other: m.other, Text: text}, nil
	}
	stall := stallWatch{conn: c.conn()}
	err = c.conn().Watch(ctx, func(s *conn.State) (bool, error) {
		switch complete, active := m.poll(s); {
		case complete:
			return true, nil
		case !active && s.FromLeader: // Another server's map may predate the change.
			return false, cfs.Errorf("", cfs.Canceled, "the change was cancelled while %s", m.activity)
		}
		p := Progress{Text: m.activity}
		var jobs []cfs.Job
		for _, j := range s.Map.Jobs {
			if m.verb == wire.VerbNodeDrain && j.Device.Node() == m.node {
				p.Done, p.Total = p.Done+j.DoneBytes, p.Total+j.TotalBytes
				jobs = append(jobs, j)
			}
		}
		opt.report(p)
		return false, stall.check(ctx, s, jobs...)
	})
	if err != nil {
		return nil, err
	}
	return &NodeChange{Node: m.node, Other: m.other, Text: m.result, Ended: true}, nil
}
