package client

import (
	"context"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client/internal/metacache"
	"github.com/claudefs/claudefs/client/internal/session"
	"github.com/claudefs/claudefs/wire"
	"github.com/claudefs/claudefs/wire/wirepb"
)

// inherited holds the open files of a suspended client. They count as open until FinishResume.
type inherited struct {
	mu    sync.Mutex
	files []*File
	// unreleased are unlinked inodes that the session may still hold.
	unreleased []cfs.Ino
	// content is what the observer had cached in the session.
	content []CachedContent
	session cfs.SessionID
	// pending is closed and cleared by FinishResume. It is nil in a client that did not resume.
	pending chan struct{}
}

// restore makes a new client continue a suspended one. No goroutine has started yet.
func (c *Client) restore(st *savedSession) error {
	if id := c.ClusterID(); id != st.Cluster || st.Identity != (cfs.UUID{}) && st.Identity != c.ClusterIdentity() {
		return cfs.Errorf("resume", cfs.WrongCluster, "the session belongs to another cluster (%q; the servers are in %q)", st.Cluster, id)
	}
	// An earlier attempt to resume may have used sequence numbers and stripe IDs, but fewer than
	// one per nanosecond.
	skip := c.leases.Now() - st.BootNS
	if skip < 0 {
		return cfs.Errorf("resume", cfs.Invalid, "the session was suspended on another machine or before a reboot")
	}
	s := c.sessions.Resume(session.Saved{
		ID: st.Session, ReplacedAt: fromUnixNS(st.ReplacedNS), SpaceUsed: st.SpaceUsed, SpaceLimit: st.SpaceLimit,
		NextSeq: st.NextSeq + uint64(skip), NextStripe: st.NextStripe + uint64(skip),
	})
	for _, r := range st.Inos {
		c.writeBehind.inos.ranges = append(c.writeBehind.inos.ranges, inoRange{s, r[0], r[1]})
	}
	c.ledger.Load(st.ledgerEntries())
	for _, note := range st.LossNotes {
		c.ledger.AddNote(note)
	}
	c.locks = newLockTable(c, st.Locks)
	for i := range st.Inodes {
		c.restoreInode(&st.Inodes[i])
	}
	c.inherited.content, c.inherited.session = st.Content, st.Session
	c.inherited.unreleased, c.inherited.pending = st.Unreleased, make(chan struct{})
	return nil
}

func (c *Client) restoreInode(st *savedInode) {
	n := c.open(st.Ino)
	n.attr, n.gone = st.Attr, st.Gone
	n.errs = writeErrors{count: st.Failures, reported: st.Reported, err: st.Failure.loss().err, lost: st.Lost.loss()}
	n.state.Opened(st.Shared, false, metacache.Grant{}, time.Time{})
	n.state.LoseLocks(st.LocksLostIn, fromUnixNS(st.LocksLostNS))
	n.state.BreakLocks(fromUnixNS(st.LocksLostNS))
	n.supersededAt = fromUnixNS(st.SupersededNS)
	if !st.Open {
		c.release(n) // It stays in the table if it has an unreported error.
		return
	}
	if st.Written && len(st.Users) == 0 { // A later writer must not pass for the only one.
		st.Users = []fileUse{{Writes: true}}
	}
	for _, use := range st.Users {
		n.userLocked(use).handles = 1
	}
	n.registered.Store(st.Registered)
	n.orphan.Store(st.Orphan)
	c.inherited.files = append(c.inherited.files, c.handle(n, accessMode(st.Written)))
}

// confirmSession checks that the leader lets this client use a resumed session. If the session has
// expired, the client opens a new one.
func (c *Client) confirmSession() error {
	if err := c.sessions.Heartbeat(); err != nil && !wire.Transient(err) && cfs.KindOf(err) != cfs.Timeout {
		return cfs.E("resume", cfs.KindOf(err), err)
	}
	return nil
}

// Reopen continues a handle of the suspended client. It must be called before FinishResume, and
// sends no request.
func (c *Client) Reopen(_ context.Context, h HandleState) (*File, error) {
	n := c.inodes.find(h.Ino)
	if n == nil || !c.retain(n) {
		return nil, cfs.Errorf("reopen", cfs.Invalid, "inode %d was not open in the suspended client", uint64(h.Ino))
	}
	f := c.handle(n, h.Flags)
	f.opened, f.before, f.reported, f.synced = fromUnixNS(h.OpenedNS), h.Before, h.Reported, h.Synced
	if h.Flags&unix.O_ACCMODE != unix.O_WRONLY { // The predecessor may have let the kernel cache it.
		f.MayRead()
	}
	return f, nil
}

// FinishResume closes the files of the suspended client that Reopen has not continued. Until then,
// and if no other method than Reopen was called, the same state can be resumed again.
func (c *Client) FinishResume() {
	h := &c.inherited
	h.mu.Lock()
	files, unreleased := h.files, h.unreleased
	if h.pending != nil {
		close(h.pending)
	}
	h.files, h.unreleased, h.content, h.pending = nil, nil, nil, nil
	h.mu.Unlock()
	for _, f := range files {
		f.end()
	}
	for _, i := range unreleased {
		c.wg.Go(func() { c.releaseLater(i) })
	}
}

// wait returns when a resumed client has reached FinishResume, or with the error of ctx.
func (h *inherited) wait(ctx context.Context) error {
	h.mu.Lock()
	pending := h.pending
	h.mu.Unlock()
	if pending == nil {
		return nil
	}
	select {
	case <-pending:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// EndSession ends the session of a client that had the same certificate and has died, so that its
// leases and locks need not time out.
func (c *Client) EndSession(ctx context.Context, id cfs.SessionID) error {
	if id == c.Session() {
		return nil
	}
	_, err := c.conn.Call(ctx, wire.OpHeartbeat, &wirepb.Heartbeat{Session: uint64(id), Last: true}, nil)
	return err
}
