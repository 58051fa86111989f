package raftmeta

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/ctxtime"
	"github.com/claudefs/claudefs/internal/placement"
	"github.com/claudefs/claudefs/raftmeta/fsm"
	"github.com/claudefs/claudefs/raftmeta/internal/control"
	"github.com/claudefs/claudefs/wire"
)

// ofMembers reports that a verb changes the membership or a whole node.
func ofMembers(v wire.Verb) bool { return v >= wire.VerbNodeDrain && v <= wire.VerbVoterReplace }

// members carries out a verb of the membership, in the duties' goroutine.
func (c *adminCall) members(ctx context.Context, d *duties) (string, error) {
	m, r := d.n.Map(), d.n.roster.Load()
	switch c.verb {
	case wire.VerbVoterAdd:
		return c.addVoter(ctx, d, m, r, c.node, 0)
	case wire.VerbVoterReplace:
		if v := r.Find(c.node); v == nil || v.Learner {
			return "", cfs.Errorf("", cfs.NotFound, "node %d is not a voter", c.node)
		}
		return c.addVoter(ctx, d, m, r, c.other, c.node)
	case wire.VerbVoterRemove:
		return c.removeVoter(ctx, d, r)
	case wire.VerbNodeDrain:
		return c.drainNode(ctx, d, m)
	case wire.VerbNodeRemove:
		return c.removeNode(ctx, d, m, r)
	}
	return "", cfs.Errorf("", cfs.Unsupported, "the leader does not support admin verb %d", c.verb)
}

// beatOf is a node's last heartbeat, nil for none.
func (d *duties) beatOf(id cfs.NodeID) *beat {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.beats[id]
}

// addVoter makes a node a learner, which the duties bring on from there.
func (c *adminCall) addVoter(ctx context.Context, d *duties, m *cfs.Map, r *control.Roster, id, replaces cfs.NodeID) (string, error) {
	n, b := control.FindNode(m, id), d.beatOf(id)
	// One that was removed a moment ago ends its replica, and says so with its next heartbeat.
	for begun := time.Now(); b != nil && b.node.Voter && r.Find(id) == nil && time.Since(begun) < 2*d.n.cfg.NodeTimeout && ctx.Err() == nil; b = d.beatOf(id) {
		ctxtime.Sleep(ctx, dutyInterval)
	}
	switch v := r.Find(id); {
	case v != nil && v.Learner && v.Replaces == replaces:
		return fmt.Sprintf("node %d is already a learner, and will become a voter once it has caught up", id), nil
	case v != nil:
		return "", cfs.Errorf("", cfs.Exists, "node %d is already a voter or learner", id)
	case n == nil:
		return "", cfs.Errorf("", cfs.NotFound, "the cluster has no node %d: start it first with \"cfs server join\"", id)
	case n.State != cfs.StateUp || b == nil:
		return "", cfs.Errorf("", cfs.Unavailable, "node %d is %v: it must be up to become a voter", id, n.State)
	case b.node.Voter:
		return "", cfs.Errorf("", cfs.Busy, "node %d has not stopped its previous replica yet: try again shortly", id)
	case len(r.Members) >= maxVoters:
		return "", cfs.Errorf("", cfs.TooBig, "the cluster has %d voters and learners, and the limit is %d", len(r.Members), maxVoters)
	case slices.ContainsFunc(r.Members, func(m fsm.Member) bool { return m.Learner }):
		return "", cfs.Errorf("", cfs.Busy, "another node is still a learner: wait until it is a voter")
	}
	next := fsm.Member{ID: id, Addr: n.Addr, Learner: true, Replaces: replaces}
	err := d.changeMembers(ctx, &memberChange{member: next}, func(r *control.Roster) bool { return r.Find(id) != nil })
	text := fmt.Sprintf("node %d is a learner, and will become a voter once it has caught up", id)
	if replaces != 0 {
		text += fmt.Sprintf("; node %d will then be removed from the voters", replaces)
	}
	return text, err
}

// removeVoter ends a node's part in the log.
func (c *adminCall) removeVoter(ctx context.Context, d *duties, r *control.Roster) (string, error) {
	v := r.Find(c.node)
	if v == nil {
		return "", cfs.Errorf("", cfs.NotFound, "node %d is not a voter", c.node)
	}
	if !v.Learner {
		live, all, err := d.live(ctx, c.node)
		switch {
		case err != nil:
			return "", err
		case all == 0:
			return "", cfs.Errorf("", cfs.Invalid, "node %d is the last voter and cannot be removed", c.node)
		case live <= all/2:
			return "", cfs.Errorf("", cfs.Invalid, "only %d of the %d remaining voters are reachable, which is not a quorum", live, all)
		}
	}
	return fmt.Sprintf("node %d is no longer a voter", c.node), d.removeMember(ctx, c.node)
}

// drainNode drains every device of a node as the removal of each does.
func (c *adminCall) drainNode(ctx context.Context, d *duties, m *cfs.Map) (string, error) {
	if control.FindNode(m, c.node) == nil {
		return "", cfs.Errorf("", cfs.NotFound, "the cluster has no node %d", c.node)
	}
	usage, err := d.n.usage()
	if err != nil {
		return "", err
	}
	var ops []cfs.Op
	count := 0
	left := *m
	left.Devices = slices.Clone(m.Devices)
	for i, v := range m.Devices {
		if v.ID.Node() != c.node {
			continue
		}
		// What is spared is judged as if those before were gone.
		call := adminCall{verb: wire.VerbDeviceRemove, id: v.ID, force: c.force}
		more, _, err := call.remove(&left, usage, v, jobOf(m, v.ID))
		if err != nil {
			return "", err
		}
		left.Devices[i].Draining = true
		ops = append(ops, more...)
		count++
	}
	err = c.checkRoom(d.withReported(m), usage, ops, fmt.Sprintf("node %d", c.node))
	if err == nil && len(ops) > 0 {
		err = control.Commit(ctx, d.n.raftLog, ops...)
	}
	return fmt.Sprintf(`drain started for %d devices of node %d; follow it with "cfs admin job list"`, count, c.node), err
}

// removeNode forgets a node that has nothing and is nobody.
func (c *adminCall) removeNode(ctx context.Context, d *duties, m *cfs.Map, r *control.Roster) (string, error) {
	n := control.FindNode(m, c.node)
	if n == nil {
		return "", cfs.Errorf("", cfs.NotFound, "the cluster has no node %d", c.node)
	}
	if r.Find(c.node) != nil {
		return "", cfs.Errorf("", cfs.Invalid, "node %d is a voter: run \"cfs admin voter remove %[1]d\" first", c.node)
	}
	usage, err := d.n.usage()
	if err != nil {
		return "", err
	}
	for _, v := range m.Devices {
		if v.ID.Node() == c.node && (!v.Leaving() || placement.Holds(m, usage, v.ID)) {
			return "", cfs.Errorf("", cfs.Invalid, "device %s is still in use: run \"cfs admin node drain %d --wait\" first", v.ID, c.node)
		}
	}
	if n.State == cfs.StateUp || n.State == cfs.StateSuspect {
		return "", cfs.Errorf("", cfs.Busy, "node %d is running: stop it first", c.node)
	}
	if err := d.dropGroups(ctx, usage); err != nil { // A drain that has just ended leaves empty groups.
		return "", err
	}
	if err := control.Commit(ctx, d.n.raftLog, cfs.Op{Kind: cfs.OpRemoveNode, Node: *n}); err != nil {
		return "", cfs.Errorf("", cfs.KindOf(err), "placement groups still use devices of node %d; try again later (%w)", c.node, err)
	}
	d.mu.Lock()
	delete(d.beats, c.node)
	d.mu.Unlock()
	return fmt.Sprintf("node %d was removed from the cluster", c.node), nil
}

// maxVoters bounds the members: each commit goes to all of them.
const maxVoters = 9
