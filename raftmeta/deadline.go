package raftmeta

import (
	"context"
	"errors"

	"google.golang.org/protobuf/proto"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/wire"
)

// errExpired is the outcome of a command whose deadline has passed. It never leaves the leader.
var errExpired = cfs.E("command", cfs.Expired, nil)

// leaderTime reads the clock by which this node judges deadlines. It returns the zero time unless
// the node leads, because the current term may already be another leader's.
func (n *Node) leaderTime() cfs.LeaderTime {
	if lead := n.lead.Load(); lead.mine {
		return cfs.LeaderTime{Term: lead.term, NS: n.hold.clock()}
	}
	return cfs.LeaderTime{}
}

// isExpired reports whether a command must no longer enter the log. A deadline of another term
// counts as passed, because the clocks of two leaders are unrelated.
func (n *Node) isExpired(c *cfs.Command) bool {
	if c.Deadline == (cfs.LeaderTime{}) {
		return false
	}
	now := n.leaderTime()
	return now.Term != c.Deadline.Term || now.NS > c.Deadline.NS
}

// command is execute, but withdraws a command that has expired: it proposes an empty command with
// the same sequence number. If an earlier copy is in the log, the state machine returns the reply
// of that copy. Otherwise it saves the empty reply, and so refuses every later copy.
func (n *Node) command(ctx context.Context, c *cfs.Command, body []byte) (*cfs.Reply, error) {
	// The loop decides. This first check only spares other clients the recalls.
	if !n.isExpired(c) {
		if reply, err := n.execute(ctx, c, body); !errors.Is(err, errExpired) {
			return reply, err
		}
	}
	withdrawal := c.Withdrawal()
	body, err := proto.Marshal(wire.CommandToPB(withdrawal))
	if err != nil {
		return nil, cfs.E("command", cfs.BadRequest, err)
	}
	return n.execute(ctx, withdrawal, body)
}

// expired fails a proposal whose deadline has passed. The loop calls it right before it appends to
// the log, so no wait for a recall, a queue or a pause of this process can come in between.
func (l *loop) expired(p *proposal) bool {
	if p.cmd == nil || !l.n.isExpired(p.cmd) {
		return false
	}
	p.fail(l.n, errExpired)
	return true
}
