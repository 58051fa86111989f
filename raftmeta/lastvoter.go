package raftmeta

import (
	"math"
	"slices"

	pb "go.etcd.io/raft/v3/raftpb"
)

// yieldsToLastVoter reports whether a message would let this leader commit its own removal from a
// pair of voters, and then asks the other one to lead. If this replica left before the other had
// learned of the commit, that one would wait for its vote forever. A leader never proposes its own
// removal, but it can be elected while one is in its log.
func (l *loop) yieldsToLastVoter(m *pb.Message) bool {
	voters := l.conf.GetVoters()
	if !l.mine || l.caughtUp || m.GetType() != pb.MsgAppResp || m.GetReject() || len(voters) != 2 || !slices.Contains(voters, m.GetFrom()) {
		return false
	}
	// Entries of earlier terms commit nothing, and the other voter needs them to be elected.
	term, err := l.storage.Term(m.GetIndex())
	if err != nil || term != l.hard.GetTerm() || m.GetIndex() <= l.applied {
		return false
	}
	entries, err := l.storage.Entries(l.applied+1, m.GetIndex()+1, math.MaxUint64)
	if err != nil || !slices.ContainsFunc(entries, l.removesSelf) {
		return false
	}
	l.send([]*pb.Message{{Type: pb.MsgTimeoutNow.Enum(), From: m.To, To: m.From, Term: &term}})
	return true
}

func (l *loop) removesSelf(e *pb.Entry) bool {
	if e.GetType() != pb.EntryConfChangeV2 {
		return false
	}
	c, _, err := decodeChange(e)
	return err == nil && c.gone && c.member.ID == l.n.cfg.NodeID
}
