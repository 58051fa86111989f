package locks

import (
	"context"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client/internal/ctxsync"
)

const (
	// MaxWaits bounds the waits at the leader. A connection carries 128 requests at a time, and
	// waits must not block commands. Further waiters poll.
	MaxWaits = 32
	// The pause between polls grows from lockPause to maxLockPause.
	lockPause    = 100 * time.Millisecond
	maxLockPause = time.Second
)

// await returns when a lock may be free. If there are more waiters than slots they take turns,
// because the leader detects deadlocks only among those that wait there.
func (t *Table) await(ctx context.Context, i cfs.Ino, l cfs.Lock) error {
	t.waiters.Add(1)
	defer t.waiters.Add(-1)
	for pause := lockPause; ; pause = min(2*pause, maxLockPause) {
		if locked, err := t.waitInSlot(ctx, i, l); !locked {
			return err
		}
		if int(t.waiters.Load()) <= cap(t.waits) {
			continue
		}
		if err := t.pause(ctx, pause); err != nil {
			return err
		}
		found, err := t.Get(ctx, i, l)
		if err != nil || found.Type == cfs.LockNone {
			return err
		}
	}
}

// waitInSlot waits at the leader if a slot is free.
func (t *Table) waitInSlot(ctx context.Context, i cfs.Ino, l cfs.Lock) (locked bool, err error) {
	select {
	case t.waits <- struct{}{}:
		defer func() { <-t.waits }()
		return t.waitAtLeader(ctx, i, l)
	default:
		return true, nil
	}
}

// waitAtLeader reports whether the range is still locked after one wait at the leader.
func (t *Table) waitAtLeader(ctx context.Context, i cfs.Ino, l cfs.Lock) (locked bool, err error) {
	err = t.cfg.Wait(ctx, i, l)
	if ctx.Err() != nil {
		return false, ctxsync.Error(ctx, "lock")
	}
	switch cfs.KindOf(err) {
	case cfs.KindOK, cfs.NoSession: // the next attempt replaces the session
		return false, nil
	case cfs.Locked:
		return true, nil
	case cfs.Deadlock, cfs.Stale, cfs.Invalid, cfs.BadRequest, cfs.Unsupported, cfs.WrongCluster:
		return false, err
	}
	return false, t.pause(ctx, lockPause) // the next attempt finds the leader
}

func (t *Table) pause(ctx context.Context, d time.Duration) error {
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-ctx.Done():
		return ctxsync.Error(ctx, "lock")
	case <-t.ctx.Done():
		return cfs.E("lock", cfs.Closed, nil)
	case <-timer.C:
		return nil
	}
}
