package raftmeta

import (
	"context"
	"slices"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/ops"
)

// acquiresFiles reports whether a command asks for the exclusive leases of files, and does nothing
// else. In any other command those operations have no effect.
func acquiresFiles(c *cfs.Command) bool { return hasOnly(c, cfs.OpAcquireFile) }

// hasOnly reports whether a command has operations, and all are of one kind.
func hasOnly(c *cfs.Command, kind cfs.OpKind) bool {
	return len(c.Ops) > 0 && !slices.ContainsFunc(c.Ops, func(op cfs.Op) bool { return op.Kind != kind })
}

// acquireFiles approves the operations whose files no other session uses. It waits only
// for the recalls of read leases.
func (ch *change) acquireFiles(ctx context.Context) error {
	l, asked := ch.l, ch.cmd.Ops
	var reached []*cfs.Op
	l.mu.Lock()
	for i := range asked {
		if l.t.ReachFile(&ch.Change, asked[i].Ino, l.now()) {
			reached = append(reached, &asked[i])
		}
	}
	l.mu.Unlock()
	if err := l.wait(ctx, ch.cmd.Session, &ch.Wait, ch.Leave); err != nil {
		return err
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, op := range reached {
		approved := l.t.TakeFile(&ch.Change, op.Ino, l.now())
		ops.SetApproved(op, approved)
		ch.takes = ch.takes || approved
	}
	return nil
}
