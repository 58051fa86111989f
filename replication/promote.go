package replication

import (
	"context"
	"slices"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/repl"
)

// promoteWait is how long a promotion waits for the changes that a connected peer is sending.
const promoteWait = 5 * time.Second

func (c *command) promote(ctx context.Context, next *settings) error {
	cutOff := c.peer == nil || (c.own.paused || c.peer.paused) && !covers(c.own, c.peer)
	if c.own.readOnly && next.Pairing != 0 && !c.req.Force {
		if why := c.own.unfinishedSync(next.trust.Peer()); why != "" {
			return cfs.Errorf("", cfs.Busy, "%s: wait for the sync, or pass --force", why)
		}
		if !cutOff && !c.req.AutoMerge {
			if err := c.awaitBacklog(ctx, next); err != nil {
				return err
			}
		}
	}
	switch {
	case c.req.AutoMerge:
		next.Promoted, next.Held = false, false
	case !cutOff || next.Pairing == 0:
	case c.own.readOnly && !next.ReadOnly: // A restored primary needs all that its peer has.
	case c.own.level < cfs.LevelSharing:
		next.Paused = true // It cannot store a hold.
	default:
		next.Promoted = true
	}
	next.TookOver = next.TookOver || len(next.PeerSchedules) > 0 && (c.own.readOnly || cutOff)
	next.ReadOnly, next.Transition.Clear = false, c.own.condition&^repl.Incomplete
	return nil
}

// storePeerSchedules keeps the peer's snapshot schedules, so that a promotion can warn of missing
// ones after the peer has been lost.
func (l *leader) storePeerSchedules(peer *report) {
	if s := l.stored.Load(); s.TookOver || slices.Equal(s.PeerSchedules, peer.schedules) {
		return
	}
	err := l.update(func(next *settings) error {
		if !next.TookOver && next.Pairing == peer.pairing { // A command may have come in between.
			next.PeerSchedules = peer.schedules
		}
		return nil
	})
	if err != nil {
		l.cfg.Logger.Debug("cannot store the other site's snapshot schedules; will retry", "err", err)
	}
}

// awaitBacklog returns an error unless the site soon has what its peer had before the command.
func (c *command) awaitBacklog(ctx context.Context, s *settings) error {
	ctx, cancel := context.WithTimeout(ctx, promoteWait)
	defer cancel()
	for {
		changed := c.site.Changed()
		if own, err := c.ownReport(s); err != nil || covers(own, c.peer) {
			return err
		}
		if await(ctx, changed) != nil {
			return cfs.Errorf("", cfs.Busy, `changes of %s are still arriving: run "cfs admin replication status --wait 1h" first, `+
				`or "pause" to hold them, or pass --auto-merge`, s.trust.Peer())
		}
	}
}

// unfinishedSync says what a promotion would expose, or returns "".
func (r *report) unfinishedSync(peer string) string {
	text := "the sync from " + peer + " has not finished, so files may be missing"
	switch in := &r.status.Inbox; {
	case r.condition.Has(repl.Rewound):
		return "this site was taken back in time, and " + text + " or outdated"
	case r.fallback != "":
		return text + "; the last complete tree is in /" + cfs.SnapshotsDirName + "/" + r.fallback
	case in.Stream == 0 || in.Sync != nil || in.Syncs == 0 || r.condition != 0:
		return text
	}
	return ""
}
