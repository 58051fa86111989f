package client

import (
	"context"
	"slices"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client/internal/ctxsync"
	"github.com/claudefs/claudefs/client/internal/session"
	"github.com/claudefs/claudefs/wire"
	"github.com/claudefs/claudefs/wire/wirepb"
)

// sessionHooks connects the session to the caches and the inodes.
func (c *Client) sessionHooks() session.Hooks {
	return session.Hooks{
		Report: c.report, Recall: c.recall, FreeSpace: c.freeSpace,
		Returned: c.replay.begin, Claims: c.claimIDs, Fence: c.fences.apply,
		Present: func() {
			c.cache.RevokeGrants()
			c.fences.endAbsence()
		},
		Reported: func(req *wirepb.Heartbeat) {
			c.salvage.report.delivered(req.Loss)
			c.use.accepted(req)
		},
		Syncing:    func() { c.syncing.set(syncGrace) },
		EpochEnded: c.endEpoch,

		ExclusiveLeases: c.exclusive.list,
		Expiring: func(old *session.Session) {
			c.salvage.begin(c.lastLinks(c.inodes.all()), old.Absence() != 0)
			c.locksLost(old)
			c.fences.endAbsence()
		},
		Expired: func(old *session.Session) {
			for _, n := range c.inodes.all() { // first, because the observer may block
				n.abandon(old, old.EndedBy())
				c.inodes.settle(n)
			}
			c.frontEnd.invalidate(Observer.ForgetAll)
		},
	}
}

// claimIDs returns what another client must not have taken during an absence. The cluster checks
// the names that do not fit when they are replayed.
func (c *Client) claimIDs() []uint64 {
	ids := append(c.locks.ClaimIDs(), c.queue.ClaimIDs()...)
	return ids[:min(len(ids), cfs.MaxClaimIDs)]
}

func (c *Client) report(req *wirepb.Heartbeat, withOpens bool) {
	for _, n := range c.maps.Current().Nodes {
		if n.Addr == c.conn.Leader.Addr() && c.conn.Leader.Relayed() {
			c.stripes.Suspect(n.ID)
		}
	}
	req.LazyDirTimes, req.Activity, req.Overtaking = c.cfg.LazyDirTimes, c.stats.activity.report(), c.overtaking.isSet()
	req.Use = c.use.report()
	req.StoppedJobs = uint32(c.ledger.StoppedJobs())
	req.FailedPaths = wire.FailedPathsToPB(c.conn.Data.FailedPaths(), c.conn.Meta.FailedPaths())
	c.recording.heartbeat(&c.core, req)
	req.Loss, req.MappedFiles = c.salvage.report.next(withOpens), c.mappedWrites.report(time.Now())
	if req.Unreachable = c.stripes.Unreachable(); withOpens {
		opens, written := c.inodes.opens()
		req.Opens, req.Written = c.keeps.appendAliases(opens), uint32(written)
	}
}

// freeSpace commits dirty data, which reserves more than it takes, and queued unlinks.
func (c *Client) freeSpace(ctx context.Context, wait bool) error {
	if ctxsync.Signal(c.memory.pressure); !wait {
		return nil
	}
	defer c.holds.wait(ctx)
	return c.queue.AwaitAllToWrite(ctx)
}

// NodeAddrs returns the addresses of the servers in the cluster map.
func (c *Client) NodeAddrs() []string { return slices.Clone(c.maps.Current().Addrs) }

// Servers returns the configured addresses, followed by the others in the cluster map.
func (c *Client) Servers() []string { return c.conn.Servers() }

// TLS returns the settings for connections from and to this process, which reject revoked keys. It
// is nil without certificates.
func (c *Client) TLS() *wire.TLS { return c.conn.TLS() }

// SpaceLow reports whether the cluster is nearly full. A front end should then stop accepting data
// that it has not passed to Write, because no space is reserved for it.
func (c *Client) SpaceLow() bool { return c.sessions.SpaceLow.Load() }
