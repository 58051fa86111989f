package client

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client/internal/coherence"
	"github.com/claudefs/claudefs/client/internal/dirty"
	"github.com/claudefs/claudefs/internal/expiry"
)

var errWriteExpired = cfs.Errorf("write", cfs.Expired, "the request was abandoned before its commit")

// writeRequest is a gateway's write that has not been acknowledged; see package expiry. If the
// request is abandoned, its chunks are dropped. That is no loss, because its caller gets an error.
//
// Its deadline starts when the data has been stored. On a slow link, many concurrent writes would
// otherwise all expire, again and again.
type writeRequest struct {
	dirty.Request
	ctx     context.Context // ends when the request is abandoned
	abandon context.CancelFunc
	replay  *replayStart // the last one before the request

	deadline time.Time // zero until its first commit; guarded by inode.mu
}

func requestOf(r *dirty.Request) *writeRequest { return r.Value.(*writeRequest) }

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
		at.request.Value = at.request
		at.request.ctx, at.request.abandon = context.WithCancel(context.Background())
	}
}

// endRequest is called when a write returns err, and returns the final error. Its uncommitted data
// is dropped after an error. Otherwise that is acknowledged, and no longer expires.
func (n *inode) endRequest(r *writeRequest, err error) error {
	n.mu.Lock()
	defer n.mu.Unlock()
	if r.Dropped() {
		err = cmp.Or[error](err, errWriteExpired)
	}
	if err == nil {
		n.dirty.Acknowledge(&r.Request)
		return nil
	}
	r.abandon() // A commit in flight is withdrawn, and drops its chunks itself.
	n.dirty.Abandon(n.env(), &r.Request)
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
	if !w.plan.MayExpire() {
		return nil
	}
	var e *expiringCommit
	for _, k := range w.plan.Chunks() {
		if k.Request() == nil {
			continue
		}
		r := requestOf(k.Request())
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
