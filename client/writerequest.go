package client

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client/internal/coherence"
	"github.com/claudefs/claudefs/internal/expiry"
)

var errWriteExpired = cfs.Errorf("write", cfs.Expired, "the request was abandoned before its commit")

// writeRequest is a gateway's write that has not been acknowledged; see package expiry. If the
// request is abandoned, its chunks are dropped. That is no loss, because its caller gets an error.
//
// Its deadline starts when the data has been stored. On a slow link, many concurrent writes would
// otherwise all expire, again and again.
type writeRequest struct {
	ctx     context.Context // ends when the request is abandoned
	abandon context.CancelFunc
	replay  *replayStart // the last one before the request

	// Guarded by inode.mu.
	deadline time.Time // zero until its first commit
	dropped  bool
}

// expiryMode says whether a write can expire.
type expiryMode uint8

const (
	neverExpires expiryMode = iota
	expiresUnlessBuffered
	expiresUntilCommitted
)

func expiryModeOf(ctx context.Context) expiryMode {
	switch {
	case !expiry.IsEnforced(ctx):
		return neverExpires
	case expiry.IsStable(ctx):
		return expiresUntilCommitted
	}
	return expiresUnlessBuffered
}

// attachRequestLocked sets at.request, if the write is about to wait for the cluster.
func (n *inode) attachRequestLocked(at *spot) {
	if at.expiry == neverExpires || at.request != nil {
		return
	}
	if at.expiry == expiresUntilCommitted || at.awaited || !n.rightsLocked().Has(coherence.BufferWrites) {
		at.request = &writeRequest{replay: n.c.replay.last.Load()}
		at.request.ctx, at.request.abandon = context.WithCancel(context.Background())
	}
}

// endRequest is called when a write returns err, and returns the final error. Its uncommitted data
// is dropped after an error. Otherwise that is acknowledged, and no longer expires.
func (n *inode) endRequest(r *writeRequest, err error) error {
	n.mu.Lock()
	defer n.mu.Unlock()
	if r.dropped {
		err = cmp.Or[error](err, errWriteExpired)
	}
	if err == nil {
		for _, k := range n.dirty.chunks {
			if k.request == r {
				k.request = nil
			}
		}
		return nil
	}
	r.abandon() // A commit in flight is withdrawn, and drops its chunks itself.
	n.removeChunksLocked(func(k *chunk) bool { return k.request == r && k.state != chunkCommitting }, nil)
	n.movedLocked()
	n.advanceLocked()
	return err
}

// isAbandoned reports whether the request's client may have gone elsewhere. After an absence it
// may, even if the gateway has not noticed yet.
func (r *writeRequest) isAbandoned(c *Client) bool {
	return r.ctx.Err() != nil || r.replay != c.replay.last.Load()
}

// expiringCommit is a commit that is withdrawn when one of its requests is abandoned. Its other
// chunks then go into the next commit.
type expiringCommit struct {
	*commit
	requests []*writeRequest
	deadline time.Time // the earliest of theirs
}

// expiringLocked returns nil if the commit has no unacknowledged write of a gateway.
func (w *commit) expiringLocked() *expiringCommit {
	// Deferred attributes were acknowledged, and others must recall the exclusive lease first.
	if w.hasAttrs || w.empties || w.leased {
		return nil
	}
	var e *expiringCommit
	for _, k := range w.chunks {
		r := k.request
		if r == nil {
			continue
		}
		if r.deadline.IsZero() {
			r.deadline = time.Now().Add(expiry.Timeout)
		}
		if e == nil {
			e = &expiringCommit{commit: w, deadline: r.deadline}
		}
		if e.requests = append(e.requests, r); r.deadline.Before(e.deadline) {
			e.deadline = r.deadline
		}
	}
	return e
}

// Check implements session.Guard.
func (e *expiringCommit) Check() error {
	if slices.ContainsFunc(e.requests, func(r *writeRequest) bool { return r.isAbandoned(e.n.c) }) {
		return cmp.Or[error](e.commit.Check(), errWriteExpired)
	}
	return e.commit.Check()
}

// execute sends operations of the commit. It returns cfs.Expired if they have not taken effect, and
// never will.
func (e *expiringCommit) execute(traced context.Context, ops []cfs.Op) ([]cfs.Result, error) {
	c := e.n.c
	ctx, cancel := context.WithDeadline(expiry.Settle(expiry.Enforce(traced), c.ctx), e.deadline)
	defer cancel()
	for _, r := range e.requests {
		defer context.AfterFunc(r.ctx, cancel)()
	}
	k := e.newCommand()
	k.Guard = e
	if err := c.beginCommand(ctx, k, e.Session, cfs.Cred{}, ops); err != nil {
		if ctx.Err() != nil && c.ctx.Err() == nil {
			err = errWriteExpired
		}
		return nil, err
	}
	res, _, err := c.finishCommand(ctx, k)
	if cfs.KindOf(err) == cfs.Expired {
		c.sessions.AwaitClock(ctx)
	}
	return res, err
}

// dropExpiredLocked removes the chunks of abandoned requests after their commit was withdrawn, and
// returns the others.
func (n *inode) dropExpiredLocked(chunks []*chunk) (kept []*chunk) {
	now := time.Now()
	for _, k := range chunks {
		if r := k.request; r != nil && (r.dropped || r.isAbandoned(n.c) || !now.Before(r.deadline)) {
			r.dropped = true
		} else {
			kept = append(kept, k)
		}
	}
	n.removeChunksLocked(func(k *chunk) bool { return k.request != nil && k.request.dropped }, nil)
	return kept
}
