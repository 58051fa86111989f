package raftmeta

import (
	"context"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/ops"
	"github.com/claudefs/claudefs/internal/optrace"
)

// admitCommand delays a change of a directory's entries until it is the session's turn there. The
// changes that a holder has queued never wait, because the return of its lease follows them.
func (l *leases) admitCommand(ctx context.Context, c *cfs.Command) error {
	if len(c.Ops) == 0 || c.Absence != 0 || !c.Ops[0].Kind.Recalls(cfs.RecallsEntry) || namesOwned(c) {
		return nil
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.awaitTurnLocked(ctx, c.Session, c.Ops[0].Dir)
}

// admitQueryLocked delays the queries that precede a change until it is the session's turn. They
// would recall the holder's lease, and take leases that the next holder must recall.
func (l *leases) admitQueryLocked(ctx context.Context, q *cfs.Query) error {
	switch q.Kind {
	case cfs.QueryLookup, cfs.QueryReadDir:
		return l.awaitTurnLocked(ctx, q.Session, q.Dir)
	case cfs.QueryExtents:
		return nil
	}
	return l.awaitTurnLocked(ctx, q.Session, q.Ino)
}

func (l *leases) awaitTurnLocked(ctx context.Context, id cfs.SessionID, dir cfs.Ino) error {
	for {
		moved, timeout := l.t.Slices.Admit(id, dir, l.now())
		if moved == nil {
			return nil
		}
		start := time.Now()
		err := l.sleep(ctx, moved, time.After(timeout))
		if optrace.From(ctx).Since(optrace.Recall, start); err != nil {
			return err
		}
	}
}

// updateSlicesLocked reports an ended change to the time slices of its directories.
func (ch *change) updateSlicesLocked() {
	turns, id, now := &ch.l.t.Slices, ch.cmd.Session, ch.l.now()
	for i := range ch.cmd.Ops {
		switch op := &ch.cmd.Ops[i]; {
		case op.Kind == cfs.OpAcquire && ops.AsAcquire(op).Approved:
			turns.Start(id, op.Ino, now)
		case op.Kind == cfs.OpSurrender:
			turns.End(id, op.Ino, now)
		case ch.Owner && op.Kind.Recalls(cfs.RecallsEntry):
			turns.Count(id, op.Dir, now)
		}
	}
}
