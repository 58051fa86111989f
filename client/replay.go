package client

import (
	"cmp"
	"context"
	"errors"
	"sync/atomic"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client/internal/session"
	"github.com/claudefs/claudefs/internal/ops"
)

// replay commits what the client has buffered when it learns that its session was absent (see
// cfs.ReplayStep). It serves the absence as a recall of everything: the ordinary commits do the
// work, and the cluster refuses as cfs.Superseded those that conflict with another client's change.
type replay struct {
	c    *Client
	last atomic.Pointer[replayStart] // nil before the first
}

// replayStart is when the client learned of an absence.
type replayStart struct {
	absence uint64
	at      time.Time
}

// begin ends all rights of the session, and starts the commits.
func (r *replay) begin(s *session.Session, absence uint64) {
	c := r.c
	r.last.Store(&replayStart{absence, time.Now()})
	c.log.Warn("the client was cut off, and others have not waited for it; committing its buffered changes", "session", uint64(s.ID))
	c.cache.RevokeGrants()
	c.locks.Revoke()
	all := c.inodes.all()
	c.salvage.begin(c.lastLinks(all), false)
	var sole []*inode // open for writing, and not known to be shared
	for _, n := range all {
		n.mu.Lock()
		if n.writers > 0 && !n.isSharedLocked() {
			sole = append(sole, n)
		}
		if n.state.Lease().Dir {
			c.cache.RecallListing(n.ino)
		}
		n.actLocked(n.state.RecallRanges())
		n.actLocked(n.state.Return())
		n.mu.Unlock()
	}
	c.wg.Go(func() {
		if err := r.run(s, sole); err == nil {
			c.sessions.Replayed(s, absence)
		} else if c.ctx.Err() == nil {
			c.log.Warn("failed to replay after the client was cut off", "err", err)
		}
	})
}

// run returns when nothing from before the absence is left. Handles report what is lost.
func (r *replay) run(s *session.Session, sole []*inode) error {
	c := r.c
	if err := c.inherited.wait(c.ctx); err != nil {
		return err
	}
	// Without anything to commit, the replay could otherwise be over before a fence.
	if err := c.sessions.AwaitAdmission(c.ctx, s); err != nil {
		return err
	}
	if err := c.locks.ReturnAll(c.ctx); err != nil {
		return err
	}
	c.drainFrontEnd()
	all := c.inodes.all()
	if err := session.RetryWhileFull(func() error { return c.commitAll(c.ctx, all) }); err != nil {
		return err
	}
	for _, n := range all {
		n.startReturn()
		if err := n.awaitReturn(c.ctx); err != nil {
			return err
		}
		if n.holdsRanges() {
			n.returnRanges()
		}
	}
	for _, n := range sole {
		if err := r.fenceIfChanged(s, n); err != nil {
			return err
		}
	}
	// The front end may have passed on stores from before the absence meanwhile.
	return session.RetryWhileFull(func() error { return c.commitAll(c.ctx, c.inodes.all()) })
}

// fenceIfChanged keeps a front end from writing back old data of a file that another client has
// changed. It may hold that in mapped pages or in a local copy.
func (r *replay) fenceIfChanged(s *session.Session, n *inode) error {
	if r.c.frontEnd.observer.Load() == nil || !n.isOpen() {
		return nil
	}
	err := r.c.submit(r.c.ctx, s, ops.Surrender{Ino: n.ino, FailIfSuperseded: true}.Op())
	if errors.Is(err, cfs.NoSession) || r.c.ctx.Err() != nil {
		return cmp.Or(err, r.c.ctx.Err())
	}
	if err != nil {
		n.mu.Lock()
		if at := r.last.Load().at; at.After(n.supersededAt) {
			n.supersededAt = at
		}
		n.mu.Unlock()
	}
	return nil
}

// isNew reports whether a write is made during a replay, with data that is newer than the absence.
func (r *replay) isNew(from Origin) bool {
	absence, last := r.c.sessions.Current().Absence(), r.last.Load()
	return absence != 0 && (!from.Deferred || last != nil && last.absence == absence && from.Opened.After(last.at))
}

// lastLinks returns the cached names of the inodes that may lose changes. Another client may have
// removed them from the cluster.
func (c *Client) lastLinks(all []*inode) map[cfs.Ino]cfs.Link {
	var inos []cfs.Ino
	for _, n := range all {
		n.mu.Lock()
		if n.isWrittenLocked() || n.isDirtyLocked() || n.queued.ops > 0 {
			inos = append(inos, n.ino)
		}
		n.mu.Unlock()
	}
	return c.cache.LastLinks(inos, maxPathDepth)
}

// flushIfAbsent commits the dirty data if the session may be absent, or is replaying. Another
// client may have replaced that data, so it must not be laid over a response that has just arrived.
func (n *inode) flushIfAbsent(ctx context.Context) error {
	if !n.c.leases.MayBeAbsent() {
		return nil
	}
	if err := n.flush(ctx); !errors.Is(err, cfs.NoSpace) { // Reads go on in a full cluster.
		return err
	}
	return nil
}
