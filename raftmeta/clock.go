package raftmeta

import (
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/wire/wirepb"
)

// Now returns the time with which this node stamps commands while it leads.
func (n *Node) Now() time.Time { return n.clock.Now() }

// followVoters gives the clock the present voters.
func (n *Node) followVoters() {
	var others []cfs.NodeID
	for _, m := range n.roster.Load().Members {
		if !m.Learner && m.ID != n.cfg.NodeID {
			others = append(others, m.ID)
		}
	}
	n.clock.SetVoters(others)
}

func (n *Node) timeStatus() *wirepb.ClusterTime {
	r := n.clock.Read()
	return &wirepb.ClusterTime{NowNs: r.Time.UnixNano(), Agreed: r.Agreed, StateLeadNs: int64(r.StateLead)}
}

// trustedTimeNS returns the cluster's time, or 0 while that is in doubt.
func (n *Node) trustedTimeNS() int64 {
	if r := n.clock.Read(); r.Distrust() == nil {
		return r.Time.UnixNano()
	}
	return 0
}
