package admin

import (
	"context"
	"slices"

	"github.com/claudefs/claudefs/admin/internal/conn"
	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/backup"
)

// survey holds the responses from which a Status is computed.
type survey struct {
	*conn.State
	servers        []conn.Inspection
	loss           dataLoss
	consumers      []Consumer
	consumersErr   error
	replication    *ReplicationStatus // nil unless the site is or has been paired
	replicationErr error
	fullVolumes    []cfs.Volume
	volumesErr     error
	fileBackups    backup.FileRuns
	fileBackupsErr error
	// assumedUp has the servers that withoutMaintenance has removed from servers.
	assumedUp map[cfs.NodeID]bool
}

// survey collects the cluster's state, each server's report and the journal's consumers.
func (c *Client) survey(ctx context.Context) (*survey, error) {
	s, servers, err := c.inspectAll(ctx)
	if err != nil {
		return nil, err
	}
	v := &survey{State: s, servers: servers}
	if up, voters := v.reachableVoters(); up <= voters/2 && !(s.FromLeader && c.conn().HasQuorum(ctx)) {
		s.FromLeader, s.Reply.LeaderId, s.Reply.LeaderAddr = false, 0, ""
	}
	if s.FromLeader {
		v.consumers, v.consumersErr = c.Consumers(ctx)
		if s.Reply.FileBackup != nil { // Otherwise the status says that they are unknown.
			v.fileBackups, v.fileBackupsErr = c.fileBackupRuns(ctx, s.Map.Identity)
		}
		if s.Map.Volumes.Quotas {
			v.fullVolumes, v.volumesErr = fullVolumes(ctx, c.conn())
		}
		if s.Map.Settings.Replicated {
			v.replication, v.replicationErr = c.ReplicationStatus(ctx)
		}
	} else {
		v.markUnreachableDown()
	}
	v.loss = c.findLoss(ctx, v)
	if ctx.Err() != nil { // The failures say nothing about the cluster.
		return nil, cfs.ContextError(ctx, "")
	}
	return v, nil
}

// inspectAll returns the cluster's state and each server's report. If no server accepts the
// caller's certificate it returns a denial, which says nothing about the cluster's health.
func (c *Client) inspectAll(ctx context.Context) (*conn.State, []conn.Inspection, error) {
	s, err := c.conn().State(ctx)
	if err != nil {
		return nil, nil, err
	}
	addAwaitedSeeds(s)
	servers := c.conn().Inspect(ctx, s.Map.Nodes...)
	var denied error
	for _, v := range servers {
		switch {
		case v.Err == nil:
			return s, servers, nil
		case conn.IsRemote(v.Err) && cfs.KindOf(v.Err) == cfs.Denied:
			denied = v.Err
		}
	}
	return s, servers, denied
}

// reachableVoters returns how many voters responded, and how many there are.
func (v *survey) reachableVoters() (up, voters int) {
	for _, server := range v.servers {
		if server.Node.Voter {
			voters++
			if server.Err == nil {
				up++
			}
		}
	}
	return up, voters
}

// markUnreachableDown corrects a map that no leader keeps current: servers that did not respond
// are down, and so are their devices.
func (v *survey) markUnreachableDown() {
	mark := func(id cfs.NodeID, state *cfs.State) {
		unreachable := func(s conn.Inspection) bool { return s.Node.ID == id && s.Err != nil }
		if *state != cfs.StateOut && slices.ContainsFunc(v.servers, unreachable) {
			*state = cfs.StateDown
		}
	}
	for i := range v.Map.Nodes {
		mark(v.Map.Nodes[i].ID, &v.Map.Nodes[i].State)
	}
	for i := range v.Map.Devices {
		mark(v.Map.Devices[i].ID.Node(), &v.Map.Devices[i].State)
	}
}

// addAwaitedSeeds completes the map of a new cluster, which lacks a seed or its address until a
// leader has heard from it.
func addAwaitedSeeds(s *conn.State) {
	for _, seed := range s.Reply.AwaitedSeeds {
		id := cfs.NodeID(seed.Id)
		if i := slices.IndexFunc(s.Map.Nodes, func(n cfs.Node) bool { return n.ID == id }); i >= 0 {
			s.Map.Nodes[i].Addr = seed.Addr
		} else {
			s.Map.Nodes = append(s.Map.Nodes, cfs.Node{ID: id, Addr: seed.Addr, Voter: true, State: cfs.StateUp})
		}
	}
}
