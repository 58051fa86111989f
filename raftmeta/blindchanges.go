package raftmeta

import (
	"context"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/ops"
	"github.com/claudefs/claudefs/raftmeta/lease"
)

// isMerge reports whether an operation applies a change of the other site. The applier caches
// nothing, so its commands earn no leases.
func isMerge(op cfs.Op) bool { return op.Kind == cfs.OpMerge }

// openReplaced opens the files that the command replaces blindly, as a writer would. A client that
// has one open then commits its dirty data first, and the state machine finds the conflict.
// Otherwise that data would later land on top of the command's.
func (ch *change) openReplaced(ctx context.Context) error {
	for i := range ch.cmd.Ops {
		if op := &ch.cmd.Ops[i]; ops.ReplacesBlindly(ch.cmd, op) {
			ch.opened = append(ch.opened, op.Ino)
		}
	}
	if ch.opened == nil {
		return nil
	}
	l, id, w := ch.l, ch.cmd.Session, &lease.Wait{Late: ch.cmd.Absence != 0}
	defer l.cancel(w)
	answered := func() bool { return !w.Waiting() }
	for left := ch.opened; len(left) > 0; {
		l.mu.Lock()
		for len(left) > 0 {
			if _, again := l.t.Opening(w, id, left[0], true, l.now()); again {
				break
			}
			left = left[1:]
			l.mu.yield()
		}
		l.mu.Unlock()
		if err := l.wait(ctx, id, w, answered); err != nil {
			return err
		}
	}
	return nil
}
