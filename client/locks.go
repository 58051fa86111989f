package client

import (
	"context"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client/internal/coherence"
	"github.com/claudefs/claudefs/client/internal/locks"
	"github.com/claudefs/claudefs/client/internal/session"
)

func newLockTable(c *Client, saved []locks.Saved) *locks.Table {
	return locks.New(c.ctx, locks.Config{
		Submit: func(ctx context.Context, s *session.Session, ops ...cfs.Op) ([]cfs.Result, error) {
			res, _, err := c.doIn(ctx, s, cfs.Cred{}, ops)
			return res, err
		},
		Grantable: func(i cfs.Ino) cfs.LockType {
			switch {
			case c.inodes.has(i, coherence.GrantWriteLocks):
				return cfs.LockWrite
			case c.inodes.has(i, coherence.GrantReadLocks):
				return cfs.LockRead
			}
			return cfs.LockNone
		},
		Session: c.sessions.Current, Query: c.ask, Wait: c.sessions.WaitLock, Lost: c.locksLost, Go: c.wg.Go, Logger: c.log,
		Flush: func(ctx context.Context, i cfs.Ino) error {
			if n := c.inodes.find(i); n != nil {
				return n.flush(ctx)
			}
			return nil
		},
	}, saved)
}

// SetLock sets a lock of l.Owner on an inode, or unlocks with LockNone. It commits dirty data first
// and revalidates the inode, so a holder sees what the previous one wrote. A conflict returns
// cfs.Locked. With wait it blocks instead, or returns cfs.Deadlock. A canceled call leaves no lock.
//
// As on Linux, a waiting flock(2) request first releases the owner's own lock, so that two upgrades
// do not block each other.
//
// If the owner's locks were lost during an outage, one call returns cfs.NoSession (EIO).
//
// Below cfs.LevelContainment, l.Flock has no effect.
//
// While no other client wants them, the locks of an open file are granted under a lease, without a
// request. Locks in a snapshot are always granted, because they have no change to exclude.
func (c *Client) SetLock(ctx context.Context, i cfs.Ino, l cfs.Lock, wait bool) error {
	if c.inodes.has(i, coherence.LocalLocks) {
		return nil
	}
	return c.locks.Set(ctx, i, c.supportedLock(l), wait)
}

// PoolSharedLocks lets any number of owners share a lock of a whole file, at the cluster's cost for
// one. ReclaimLock then cannot tell which owners have held it, so the front end must know that.
func (c *Client) PoolSharedLocks() { c.locks.EnablePools() }

// supportedLock clears what the cluster's feature level lacks.
func (c *Client) supportedLock(l cfs.Lock) cfs.Lock {
	l.Flock = l.Flock && c.maps.Current().Level >= cfs.LevelContainment
	return l
}

// HoldsLock reports, without a request, whether an owner has a lock on an inode.
func (c *Client) HoldsLock(i cfs.Ino, kind cfs.LockKind, owner uint64) bool {
	return c.inodes.has(i, coherence.LocalLocks) || c.locks.Holds(i, kind, owner)
}

// ReleaseOwner removes all locks of an owner on an inode, without a request if it has none. It
// continues in the background if ctx ends.
func (c *Client) ReleaseOwner(ctx context.Context, i cfs.Ino, kind cfs.LockKind, owner uint64) error {
	return c.locks.Release(ctx, i, kind, owner)
}

// GetLock returns a lock that conflicts with l, or one of type LockNone. The PID is set only for a
// lock of this client.
func (c *Client) GetLock(ctx context.Context, i cfs.Ino, l cfs.Lock) (cfs.Lock, error) {
	if c.inodes.has(i, coherence.LocalLocks) {
		return cfs.Lock{}, nil
	}
	return c.locks.Get(ctx, i, c.supportedLock(l))
}

// ReclaimLock takes over a lock from an earlier process of this client, whose session has not
// expired yet. That session must have the same key and name, or the same [Service], and l.Owner must
// hold all of the range in it. Otherwise ReclaimLock returns cfs.NoLease, because another client may
// have had the lock in between. Below cfs.LevelGateways it always does.
//
// If ctx ends, the lock may still be taken over. ReleaseOwner removes it.
func (c *Client) ReclaimLock(ctx context.Context, i cfs.Ino, l cfs.Lock) error {
	const op = "reclaim lock"
	if level := c.maps.Current().Level; level < cfs.LevelGateways {
		return cfs.Errorf(op, cfs.NoLease, "needs feature level %d, but the cluster is at level %d", cfs.LevelGateways, level)
	}
	if l.Type == cfs.LockNone {
		return cfs.Errorf(op, cfs.Invalid, "an unlock cannot be reclaimed")
	}
	if c.inodes.has(i, coherence.LocalLocks) {
		return nil
	}
	return c.locks.Reclaim(ctx, i, c.supportedLock(l))
}
