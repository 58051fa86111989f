package topology

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/ctxtime"
	"github.com/claudefs/claudefs/raftmeta/fsm"
	"github.com/claudefs/claudefs/raftmeta/internal/control"
)

const (
	// maxVoters bounds the voters and learners, because every commit is sent to all of them.
	maxVoters = 9
	// maxLag is the number of entries that a learner may lack when it is promoted.
	maxLag = 1000
	// replicaPoll is the interval between checks that a removed replica has stopped.
	replicaPoll = 100 * time.Millisecond
)

// Raft changes the Raft membership. The service makes one change at a time.
type Raft interface {
	// Progress returns the replication progress of each member, and the commit index.
	Progress(ctx context.Context) (map[cfs.NodeID]Progress, uint64, error)
	// SetMember adds a learner or promotes one, and waits until the change is applied.
	SetMember(ctx context.Context, m fsm.Member) error
	// RemoveMember removes a member, and waits until the change is applied. For the leader itself
	// it only transfers the leadership, and returns cfs.NotLeader.
	RemoveMember(ctx context.Context, id cfs.NodeID) error
	// Yield transfers the leadership, if a voter that is not in maintenance can take it.
	Yield()
}

// Progress is the leader's view of a member.
type Progress struct {
	Match  uint64 // last index that the member has stored
	Active bool   // the member has responded recently
}

// current reports whether the member responds and has nearly all entries up to commit.
func (p Progress) current(commit uint64) bool { return p.Active && p.Match+maxLag >= commit }

// addVoter adds a node as a learner. PromoteLearners completes the change.
func (s *Service) addVoter(ctx context.Context, m *cfs.Map, r *control.Roster, id, replaces cfs.NodeID) (string, error) {
	n, hb := control.FindNode(m, id), s.lastHeartbeat(id)
	// A node that was just removed reports in a later heartbeat that its replica has stopped.
	for start := time.Now(); hb != nil && hb.node.Voter && r.Find(id) == nil && time.Since(start) < 2*s.cfg.NodeTimeout && ctx.Err() == nil; hb = s.lastHeartbeat(id) {
		ctxtime.Sleep(ctx, replicaPoll)
	}
	switch v := r.Find(id); {
	case v != nil && v.Learner && v.Replaces == replaces:
		return fmt.Sprintf("node %d is already a learner, and will become a voter once it has caught up", id), nil
	case v != nil:
		return "", cfs.Errorf("", cfs.Exists, "node %d is already a voter or learner", id)
	case n == nil:
		return "", cfs.Errorf("", cfs.NotFound, "the cluster has no node %d: start it first with \"cfs server join\"", id)
	case n.State != cfs.StateUp || hb == nil:
		return "", cfs.Errorf("", cfs.Unavailable, "node %d is %v: it must be up to become a voter", id, n.State)
	case hb.node.Voter:
		return "", cfs.Errorf("", cfs.Busy, "node %d has not stopped its previous replica yet: try again shortly", id)
	case len(r.Members) >= maxVoters:
		return "", cfs.Errorf("", cfs.TooBig, "the cluster has %d voters and learners, and the limit is %d", len(r.Members), maxVoters)
	case slices.ContainsFunc(r.Members, func(m fsm.Member) bool { return m.Learner }):
		return "", cfs.Errorf("", cfs.Busy, "another node is still a learner: wait until it is a voter")
	}
	next := fsm.Member{ID: id, Addr: n.Addr, Learner: true, Replaces: replaces}
	err := s.raft.SetMember(ctx, next)
	text := fmt.Sprintf("node %d is a learner, and will become a voter once it has caught up", id)
	if replaces != 0 {
		text += fmt.Sprintf("; node %d will then be removed from the voters", replaces)
	}
	return text, err
}

// removeVoter removes a voter or learner, unless the rest would have no quorum.
func (s *Service) removeVoter(ctx context.Context, req *Request, r *control.Roster) (string, error) {
	v := r.Find(req.node)
	if v == nil {
		return "", cfs.Errorf("", cfs.NotFound, "node %d is not a voter", req.node)
	}
	if !v.Learner && r.Voters() == 1 {
		return "", cfs.Errorf("", cfs.Invalid, "node %d is the last voter and cannot be removed", req.node)
	}
	if err := s.checkRemaining(ctx, req, loss{action: fmt.Sprintf("removing voter %d", req.node), leaves: req.node}); err != nil {
		return "", err
	}
	return fmt.Sprintf("node %d is no longer a voter", req.node), s.raft.RemoveMember(ctx, req.node)
}

// PromoteLearners is the task that promotes a learner once it has caught up, and then removes the
// voter that it replaces, once the other voters have a quorum without it.
func (s *Service) PromoteLearners(ctx context.Context) error {
	r := s.log.Roster()
	pending := slices.ContainsFunc(r.Members, func(m fsm.Member) bool { return m.Learner || m.Replaces != 0 })
	if !pending {
		return nil
	}
	progress, commit, err := s.raft.Progress(ctx)
	if err != nil {
		return err
	}
	available := func(id cfs.NodeID) bool { return id == s.cfg.NodeID || progress[id].current(commit) }
	for _, m := range r.Members {
		switch p := progress[m.ID]; {
		case m.Learner && m.Replica != (cfs.UUID{}) && p.current(commit) && p.Match > 0:
			m.Learner = false
			s.cfg.Logger.Info("promoting a learner that has caught up", "learner", m.ID)
			return s.raft.SetMember(ctx, m)
		case !m.Learner && m.Replaces != 0 && quorumShortfall(r, m.Replaces, available) == "":
			return s.raft.RemoveMember(ctx, m.Replaces)
		}
	}
	return nil
}
