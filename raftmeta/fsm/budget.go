package fsm

import (
	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/raftmeta/fsm/internal/schema"
)

// The work that a command does beyond its own operations comes from one budget. Like the bounds in
// machine.go, these numbers are part of the replicated behaviour.
const (
	// maxReaped bounds the unreachable rows that a command deletes.
	maxReaped = cfs.MaxCommandExtents
	// batchDivisor shrinks maxReaped and relabelBatch from cfs.LevelContainment on.
	batchDivisor = 4
)

// batch returns the size of such a batch at the current level.
func (t *command) batch(size int) int {
	if t.features().contained {
		return size / batchDivisor
	}
	return size
}

// reapable returns how many more rows the command may delete.
func (t *command) reapable() int { return max(0, t.batch(maxReaped)-t.reaped) }

// reapableOf returns how many rows of one inode or session the command deletes itself, if it may
// delete up to limit of each. OpReap does the rest. Older levels have no bound for the command.
func (t *command) reapableOf(limit int) int {
	if t.features().contained {
		return min(limit, t.reapable())
	}
	return limit
}

// The lengths from which a queue of OpReap counts as long. They only guide the leader.
const (
	longQueue         = 16 << 10
	longSnapshotQueue = 1 << 10
)

// HasLongBacklog reports whether so many files, sessions or snapshots wait for OpReap that it must
// stop yielding to other commands.
func HasLongBacklog(r Reader) (bool, error) {
	t := inspect(r)
	exceeds := func(limit int, prefix ...byte) bool {
		t.Scan(prefix, schema.After(prefix), func(_, _ []byte) bool {
			limit--
			return limit >= 0
		})
		return limit < 0
	}
	long := exceeds(longQueue, schema.PrefixQueue) || exceeds(longQueue, schema.PrefixEnded) || exceeds(longQueue, schema.PrefixLockQueue) ||
		exceeds(longSnapshotQueue, schema.PrefixSnapshot, schema.SnapshotDeleted)
	return long, t.Err()
}
