package raftmeta

import (
	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/raftmeta/internal/auth"
	"github.com/claudefs/claudefs/wire"
	"github.com/claudefs/claudefs/wire/wirepb"
	"slices"
)

// Status returns this node's own view of the cluster. It reads the usage of every group.
func (n *Node) Status() *wirepb.StatusReply { return n.status(false) }

// BriefStatus is Status without devices, groups, jobs and space.
func (n *Node) BriefStatus() *wirepb.StatusReply { return n.status(true) }

// serveStatus serves wire.OpStatus.
func (n *Node) serveStatus(r *wire.Request) (wire.Response, error) {
	var m wirepb.StatusRequest
	if err := r.Decode(&m); err != nil {
		return wire.Response{}, err
	}
	status := n.status(m.Brief)
	seesAllFiles := func(role cfs.Role) bool { return role == cfs.RoleAdmin || role == cfs.RoleStorage }
	if len(status.Losses)+len(status.MappedFiles) > 0 && auth.CheckRole(n.Map(), r.Peer, "status", seesAllFiles) != nil {
		status.Losses = redactLosses(status.Losses, r.Peer)
		status.MappedFiles = redactMappedFiles(status.MappedFiles, r.Peer)
	}
	seesHealth := func(role cfs.Role) bool { return seesAllFiles(role) || role == cfs.RoleMonitor }
	schedules := len(status.ScheduleFailures) + len(status.OverdueSnapshots) + len(status.MissingSchedules) + len(status.RefusedPurges)
	if len(status.Mutes)+len(status.GrantFaults)+len(status.EndingTokens)+schedules > 0 && auth.CheckRole(n.Map(), r.Peer, "status", seesHealth) != nil {
		status.Mutes, status.EndingTokens = nil, nil
		status.GrantFaults, status.GrantFaultCount = nil, 0
		status.ScheduleFailures, status.OverdueSnapshots, status.MissingSchedules = nil, nil, nil
		status.RefusedPurges = nil
	}
	return wire.Response{Body: status}, nil
}

// awaitedSeeds returns the voters from which no leader has had a heartbeat yet.
func (n *Node) awaitedSeeds(m *cfs.Map) (seeds []*wirepb.Node) {
	for _, member := range n.roster.Load().Members {
		heard := func(v cfs.Node) bool { return v.ID == member.ID && v.Addr != "" }
		if !member.Learner && !slices.ContainsFunc(m.Nodes, heard) {
			seeds = append(seeds, &wirepb.Node{Id: uint32(member.ID), Addr: member.Addr})
		}
	}
	return seeds
}
