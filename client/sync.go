package client

import (
	"cmp"
	"context"
	"sync/atomic"
	"time"

	"github.com/claudefs/claudefs/client/internal/session"
	"github.com/claudefs/claudefs/wire"
	"github.com/claudefs/claudefs/wire/wirepb"
)

// Drainer is an Observer that may still hold data of files that the application has closed.
type Drainer interface {
	Observer
	// Drain returns when all such data has been passed to the client. It is called before a
	// snapshot or a backup.
	Drain(ctx context.Context) error
}

// syncGrace is how long close commits a file itself after the leader has asked for a sync. It
// covers the time to the next heartbeat, or to the snapshot.
const syncGrace = time.Second

// timedFlag is a flag that clears itself.
type timedFlag struct{ until atomic.Pointer[time.Time] }

func (f *timedFlag) set(d time.Duration) { f.until.Store(new(time.Now().Add(d))) }

func (f *timedFlag) isSet() bool {
	until := f.until.Load()
	if until != nil && time.Now().After(*until) {
		f.until.CompareAndSwap(until, nil) // Later calls need not read the clock.
		return false
	}
	return until != nil
}

// SyncAll commits all dirty data and queued namespace operations, as syncfs(2) does. It returns the
// first write-back error that no handle has reported, and leaves it for the file's next Sync.
func (c *Client) SyncAll(ctx context.Context) error {
	all := c.inodes.all()
	err := c.commitAll(ctx, all)
	committed := err == nil
	for _, n := range all {
		if committed {
			n.setUnsynced(false)
		}
		err = cmp.Or(err, n.peekError())
	}
	return err
}

// commitAll commits all dirty data and queued namespace operations. It leaves write-back errors to
// the files' handles.
func (c *Client) commitAll(ctx context.Context, all []*inode) error {
	c.sealTogether(all)
	err := c.queue.AwaitAll(ctx)
	for _, n := range all {
		err = cmp.Or(err, n.flush(ctx))
	}
	return err
}

// drainFrontEnd collects the data of closed files from a Drainer.
func (c *Client) drainFrontEnd() {
	if o := c.frontEnd.observer.Load(); o != nil {
		if d, ok := (*o).(Drainer); ok {
			if err := d.Drain(c.ctx); err != nil && c.ctx.Err() == nil {
				c.log.Warn("failed to write back closed files for a snapshot or backup", "err", err)
			}
		}
	}
}

// syncFor serves a wire.RecallSync. While the devices are full, it does not answer.
func (c *Client) syncFor(epoch, mapVersion uint64, ack *wirepb.Ack) {
	// The observer of a resumed client is not set yet, and may inherit data of closed files.
	if c.inherited.wait(c.ctx) != nil {
		return
	}
	c.syncing.set(syncGrace)
	c.drainFrontEnd()
	commit := func() error { return c.commitAll(c.ctx, c.inodes.all()) }
	buffered := c.maps.Current().Settings.BufferSharedWrites
	err := session.RetryWhileFull(commit)
	for err == nil && c.maps.Current().Version < mapVersion {
		err = c.maps.Refresh(c.ctx)
	}
	if m := c.maps.Current(); err == nil && (m.Confinement != nil || buffered && !m.Settings.BufferSharedWrites) {
		c.drainFrontEnd()
		err = session.RetryWhileFull(commit) // The old map allowed more to be buffered.
	}
	if err != nil {
		c.log.Debug("failed to commit for a snapshot or backup; the leader will ask again", "err", err)
		c.leases.Unclaim(ack.Id)
		return
	}
	c.syncing.set(syncGrace)
	ack.Kind = uint32(wire.AckSynced)
	c.leases.Acknowledge(epoch, ack)
}
