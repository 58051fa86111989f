package client

import (
	"context"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client/internal/ctxsync"
)

// ReclaimLock takes over a lock from an earlier process of this client, whose session has not
// expired yet. That session must have the same key and name, and l.Owner must hold all of the range
// in it. Otherwise ReclaimLock returns cfs.NoLease, because another client may have had the lock in
// between. Below cfs.LevelGateways it always does.
//
// If ctx ends, the lock may still be taken over. ReleaseOwner removes it.
func (c *Client) ReclaimLock(ctx context.Context, i cfs.Ino, l cfs.Lock) error {
	const op = "reclaim lock"
	if level := c.maps.Current().Level; level < cfs.LevelGateways {
		return cfs.Errorf(op, cfs.NoLease, "needs feature level %d, but the cluster is at level %d", cfs.LevelGateways, level)
	}
	if l.Kind != cfs.LockPosix || l.Type == cfs.LockNone {
		return cfs.Errorf(op, cfs.Invalid, "only a byte-range lock can be reclaimed")
	}
	if i.IsSnapshot() {
		return nil
	}
	o := c.locks.use(lockKey{i, l.Kind, l.Owner}, true)
	if err := o.turn.Lock(ctx); err != nil {
		c.locks.leave(o)
		return err
	}
	done := make(chan error, 1)
	c.wg.Go(func() {
		defer c.locks.leave(o)
		defer o.turn.Unlock()
		done <- c.sendLock(o, cfs.Op{Kind: cfs.OpLock, Ino: i, Lock: l, Exclusive: true})
	})
	select {
	case err := <-done:
		return err
	case <-ctx.Done():
		return ctxsync.Error(ctx, op)
	}
}
