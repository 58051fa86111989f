package raftmeta

import (
	"context"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/optrace"
)

// awaitSlice delays a command that asks for a time slice of a directory, if others are first.
func (l *leases) awaitSlice(ctx context.Context, c *cfs.Command) error {
	last := len(c.Ops) - 1
	if last < 0 || c.Ops[last].Kind != cfs.OpAcquire || !c.Ops[last].Hold {
		return nil
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.delayLocked(ctx, l.t.Slices.ChangeDelay(c.Session, c.Ops[last].Ino))
}

// awaitSliceEnd delays the recall of exclusive leases until their time slices are over.
func (l *leases) awaitSliceEnd(ctx context.Context, id cfs.SessionID, inodes []owned) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	var delay time.Duration
	for _, o := range inodes {
		delay = max(delay, l.t.Slices.RecallDelay(id, o.ino, l.now()))
	}
	return l.delayLocked(ctx, delay)
}

func (l *leases) delayLocked(ctx context.Context, d time.Duration) error {
	if d == 0 {
		return nil
	}
	defer optrace.From(ctx).Since(optrace.Recall, time.Now())
	return l.sleep(ctx, nil, time.After(d))
}
