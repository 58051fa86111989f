package main

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/wire"
)

// quorumTimeout bounds the query that checks whether a leader still has a quorum.
const quorumTimeout = 2 * time.Second

// survey collects what the status views show: the cluster's state, each server's report on its
// devices, and the journal's consumers.
func (c *conn) survey(ctx context.Context, settle time.Duration) (*state, []inspection, error) {
	s, err := c.status(ctx)
	if err != nil {
		return nil, nil, err
	}
	servers := c.inspect(ctx, s)
	if err := permissionError(servers); err != nil {
		return nil, nil, err
	}
	if up, voters := reachableVoters(servers); up <= voters/2 && !(s.led && c.hasQuorum(ctx, settle)) {
		s.led, s.reply.LeaderId, s.reply.LeaderAddr = false, 0, ""
	}
	c.consumers(ctx, s)
	if !s.led {
		s.markUnreachableDown(servers)
	}
	return s, servers, nil
}

// hasQuorum reports whether the leader still reaches a majority, although this command does not. It
// first waits for settle, because a leader answers from its lease for a moment after it is cut off.
func (c *conn) hasQuorum(ctx context.Context, settle time.Duration) bool {
	if sleep(ctx, settle) != nil {
		return false
	}
	ctx, cancel := context.WithTimeout(ctx, quorumTimeout)
	defer cancel()
	_, err := c.query(ctx, &cfs.Query{Kind: cfs.QueryMap})
	return err == nil
}

// permissionError returns a server's refusal if no server accepted the caller's certificate. The
// fault is then the caller's, and says nothing about the cluster's health.
func permissionError(servers []inspection) error {
	var denied error
	for _, v := range servers {
		var remote *wire.RemoteError
		switch {
		case v.err == nil:
			return nil
		case errors.As(v.err, &remote) && cfs.KindOf(v.err) == cfs.Denied:
			denied = v.err
		}
	}
	return denied
}

// reachableVoters returns how many voters responded, and how many there are.
func reachableVoters(servers []inspection) (up, voters int) {
	for _, v := range servers {
		if v.node.Voter {
			voters++
			if v.err == nil {
				up++
			}
		}
	}
	return up, voters
}

// markUnreachableDown corrects a map that no leader keeps current: servers that did not respond
// are down, and so are their devices.
func (s *state) markUnreachableDown(servers []inspection) {
	lower := func(id cfs.NodeID, st *cfs.State) {
		unreachable := slices.ContainsFunc(servers, func(v inspection) bool { return v.node.ID == id && v.err != nil })
		if unreachable && *st != cfs.StateOut {
			*st = cfs.StateDown
		}
	}
	for i := range s.m.Nodes {
		lower(s.m.Nodes[i].ID, &s.m.Nodes[i].State)
	}
	for i := range s.m.Devices {
		lower(s.m.Devices[i].ID.Node(), &s.m.Devices[i].State)
	}
}
