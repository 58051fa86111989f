package client

import (
	"context"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client/internal/session"
)

// Origin says which descriptor a change comes from. A front end provides it as the context value of
// OriginKey for a truncation, and for a write if that is not the handle that Write is called on.
type Origin struct {
	// Opened is when the application's descriptor was opened.
	Opened time.Time
	// Deferred marks data that was stored earlier, through a mapping or in a local file. It is
	// rejected if the session has expired since Opened, because another client may have written
	// newer data in the meantime.
	Deferred bool
	// MtimeNS is when the application wrote the data. Zero means now.
	MtimeNS int64
	// Mapped marks Deferred data that may have been stored through a mapping. The cluster's status
	// warns if two clients write such data to one file without locks.
	Mapped bool
	// KeepTimeFor is how long after Opened a write that extends a new file may keep the time of its
	// creation. The front end sets it only if none of its programs could tell.
	KeepTimeFor time.Duration
}

// OriginKey is the context key of an *Origin.
type OriginKey struct{}

func (f *File) origin(ctx context.Context) Origin {
	if o, ok := ctx.Value(OriginKey{}).(*Origin); ok {
		return *o
	}
	return Origin{Opened: f.opened}
}

// fencedLocked returns an error if a write from o must not be made in session s.
func (n *inode) fencedLocked(o Origin, s *session.Session) error {
	switch _, lostAt := n.state.LocksLost(); {
	case o.Opened.Before(lostAt):
		return cfs.Errorf("write", cfs.NoSession, "the file's locks were lost during an outage: close and reopen it")
	case o.Deferred && o.Opened.Before(s.ReplacedAt):
		return cfs.Errorf("write back", cfs.NoSession, "the session expired while the file was open: close and reopen it")
	case o.Deferred && o.Opened.Before(n.supersededAt):
		return cfs.Errorf("write back", cfs.Superseded, "another client changed the file or took a lock while this one was cut off: close and reopen the file")
	}
	return nil
}

// withOrigin returns a context under which commands are checked against the handle's fence.
func (f *File) withOrigin(ctx context.Context) context.Context {
	return context.WithValue(ctx, OriginKey{}, &Origin{Opened: f.opened})
}

// checkFence returns an error if ctx has an Origin that may not send ops in session s. It is called
// for each attempt, so a command is not repeated in a session that lacks the caller's locks.
func (c *Client) checkFence(ctx context.Context, s *session.Session, ops []cfs.Op) error {
	o, ok := ctx.Value(OriginKey{}).(*Origin)
	if !ok || len(ops) == 0 {
		return nil
	}
	n := c.inodes.find(ops[0].Ino)
	if n == nil {
		return nil
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.fencedLocked(*o, s)
}

// locksLost fences the open handles of every file that had locks in an expired session.
func (c *Client) locksLost(s *session.Session) {
	for _, i := range c.locks.HeldIn(s) {
		n := c.inodes.find(i)
		if n == nil {
			continue
		}
		n.mu.Lock()
		if n.state.LoseLocks(s.ID, time.Now()) {
			n.errs.record(cfs.Errorf("lock", cfs.NoSession, "locks were lost with session %d", s.ID))
			n.recordLocked(0)
		}
		n.mu.Unlock()
	}
}
