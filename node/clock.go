package node

import (
	"context"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/clustertime"
	"github.com/claudefs/claudefs/wire"
	"github.com/claudefs/claudefs/wire/wirepb"
)

// stampTime returns the time with which this server stamps commands while it leads.
func (n *Node) stampTime() time.Time {
	if raft := n.raft.raft.Load(); raft != nil {
		return raft.Now()
	}
	return offsetClock{n.cfg.ClockOffset, n.cfg.ClockJump}.Now()
}

// clusterTime asks the leader for the cluster's time. If that is of an older release, it returns
// this server's clock.
func (n *Node) clusterTime(ctx context.Context) (clustertime.Reading, error) {
	var reply wirepb.StatusReply
	switch err := n.leader.call(ctx, wire.OpStatus, &wirepb.StatusRequest{Brief: true}, &reply); {
	case err != nil:
		return clustertime.Reading{}, err
	case reply.LeaderId != reply.NodeId:
		return clustertime.Reading{}, cfs.Errorf("get the cluster's time", cfs.NotLeader, "node %d no longer leads", reply.NodeId)
	case reply.Time == nil:
		return clustertime.Reading{Time: n.cfg.now(), Agreed: true}, nil
	}
	return clustertime.Reading{Time: time.Unix(0, reply.Time.NowNs), Agreed: reply.Time.Agreed, StateLead: time.Duration(reply.Time.StateLeadNs)}, nil
}
