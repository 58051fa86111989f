package raftmeta

import (
	"context"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/raftmeta/fsm"
	"github.com/claudefs/claudefs/raftmeta/internal/control"
)

const (
	// maxTrimsPerRound bounds the commands in one round of the control loop.
	maxTrimsPerRound = 16
	// checkpointEvery is the interval between checkpoints, unless the feed has a backlog to drop.
	checkpointEvery = 2 * time.Second
	// feedRowBytes is the capacity for which the delete feed may have one row. A server can then
	// miss the deletion of about a tenth of the cluster without a scan.
	feedRowBytes = 64 << 20
	// feedRowDiskBytes is the same for the smallest metadata disk, of which the feed then takes about
	// a sixteenth.
	feedRowDiskBytes = 512
)

// checkpointer trims the delete feed, and stores the positions of the restriper's scans. Servers
// report their positions in the feed with their heartbeats, so one command covers all devices.
type checkpointer struct {
	ls   *leaderState
	last time.Time
}

// run is a task of the control loop.
func (c *checkpointer) run(ctx context.Context) error {
	log := c.ls.host
	if time.Since(c.last) < checkpointEvery || log.Map().Level < cfs.LevelCheckpoints {
		return nil
	}
	for range maxTrimsPerRound {
		var stored fsm.Checkpoint
		var newest uint64
		err := log.View(func(r fsm.Reader) (err error) {
			stored, newest, err = fsm.ReadCheckpoint(r)
			return err
		})
		next := c.next(stored, newest)
		if err == nil && next != stored {
			err = control.Commit(ctx, log, next.Op())
		}
		if err != nil || next.Trimmed <= stored.Trimmed+fsm.MaxTrimmed {
			c.last = time.Now()
			return err
		}
	}
	return nil
}

// next returns the checkpoint that should follow stored, given the feed's newest position.
func (c *checkpointer) next(stored fsm.Checkpoint, newest uint64) fsm.Checkpoint {
	next := stored
	next.Sweep, next.Relocation = c.ls.restripe.Positions(time.Now())
	if newest <= stored.Trimmed+1 { // The newest row stays.
		return next
	}
	applied, capacity := newest-1, uint64(0)
	for _, d := range c.ls.topology.WithUsage(c.ls.host.Map()).Devices {
		if capacity += d.Capacity; d.State != cfs.StateOut {
			applied = min(applied, d.FeedPos)
		}
	}
	next.Trimmed = max(stored.Trimmed, applied)
	if disk := c.ls.topology.SmallestDisk(); disk > 0 {
		next.FeedExtra = max(min(capacity/feedRowBytes, disk/feedRowDiskBytes), fsm.MaxFeed) - fsm.MaxFeed
	}
	return next
}
