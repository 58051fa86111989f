package raftmeta

import (
	"context"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/ctxtime"
	"github.com/claudefs/claudefs/raftmeta/fsm"
	"github.com/claudefs/claudefs/raftmeta/internal/control"
	"github.com/claudefs/claudefs/raftmeta/internal/topology"
)

// membership implements topology.Raft with Raft configuration changes.
type membership struct{ n *Node }

// Progress implements topology.Raft.
func (m membership) Progress(ctx context.Context) (map[cfs.NodeID]topology.Progress, uint64, error) {
	type result struct {
		members map[cfs.NodeID]topology.Progress
		commit  uint64
	}
	got := make(chan result, 1)
	queued := m.n.loop.do(func() error {
		s := m.n.loop.raft.Status()
		a := result{members: map[cfs.NodeID]topology.Progress{}, commit: s.GetCommit()}
		for id, p := range s.Progress {
			a.members[leaderID(id)] = topology.Progress{Match: p.Match, Active: p.RecentActive}
		}
		got <- a
		return nil
	})
	if !queued {
		return nil, 0, m.n.unavailable("membership")
	}
	select {
	case a := <-got:
		return a.members, a.commit, nil
	case <-ctx.Done():
		return nil, 0, cfs.E("membership", cfs.ContextKind(ctx.Err()), ctx.Err())
	case <-m.n.done:
		return nil, 0, m.n.unavailable("membership")
	}
}

// SetMember implements topology.Raft.
func (m membership) SetMember(ctx context.Context, member fsm.Member) error {
	return m.change(ctx, &memberChange{member: member}, func(r *control.Roster) bool {
		applied := r.Find(member.ID)
		if member.Learner {
			return applied != nil
		}
		return applied == nil || !applied.Learner
	})
}

// RemoveMember implements topology.Raft.
func (m membership) RemoveMember(ctx context.Context, id cfs.NodeID) error {
	if id == m.n.cfg.NodeID {
		ctx, cancel := context.WithTimeout(ctx, changeTimeout)
		defer cancel()
		for m.n.lead.Load().mine {
			if ctx.Err() != nil {
				return cfs.Errorf("", cfs.Unavailable, "node %d is the leader and could not transfer leadership: try again", id)
			}
			m.n.transfer()
			ctxtime.Sleep(ctx, m.n.cfg.TickInterval)
		}
		return m.n.notLeader("voter remove")
	}
	return m.change(ctx, &memberChange{member: fsm.Member{ID: id}, gone: true}, func(r *control.Roster) bool { return r.Find(id) == nil })
}

// Yield implements topology.Raft.
func (m membership) Yield() {
	for _, id := range m.n.otherVoters(func(h *peerHealth) bool { return h.fitToLead() && !h.stalled() }) {
		if !control.InMaintenance(m.n.Map(), cfs.NodeID(id)) {
			m.n.transfer()
			return
		}
	}
}

// change proposes c, and waits until done reports that the roster reflects it.
func (m membership) change(ctx context.Context, c *memberChange, done func(*control.Roster) bool) error {
	ctx, cancel := context.WithTimeout(ctx, changeTimeout)
	defer cancel()
	cc, err := c.encode()
	if err != nil {
		return err
	}
	proposed := make(chan error, 1)
	l := m.n.loop
	if !l.do(func() error { proposed <- l.raft.ProposeConfChange(cc); return nil }) {
		return m.n.unavailable("membership")
	}
	for {
		changed := m.n.MapChanged()
		if done(m.n.roster.Load()) {
			return nil
		}
		select {
		case <-changed:
		case err := <-proposed:
			if err != nil {
				return cfs.E("membership", cfs.Unavailable, err)
			}
		case <-ctx.Done():
			return cfs.Errorf("", cfs.ContextKind(ctx.Err()), "the membership change has not taken effect yet, but still may: check \"cfs admin nodes\"")
		}
	}
}
