package client

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/notify"
	"github.com/claudefs/claudefs/internal/use"
	"github.com/claudefs/claudefs/wire"
	"github.com/claudefs/claudefs/wire/wirepb"
)

const (
	// reportDroppedFor is how long heartbeats repeat a loss of access times. One report could reach a
	// leader that fails before it has stored it.
	reportDroppedFor = time.Minute
	// announceWithin bounds the wait until the leader knows of a mounted snapshot.
	announceWithin = 3 * time.Second
)

// useReporter tells the leader what the client serves, and whether it records all reads of that.
type useReporter struct {
	hasRoots  atomic.Bool
	delivered notify.Notifier

	mu           sync.Mutex
	current      *wirepb.UseReport // immutable; replaced at each change
	droppedUntil time.Time
	// known is the report that the leader has last accepted, and knownIn its session.
	known   *wirepb.UseReport
	knownIn cfs.SessionID
}

// replace changes the report. The caller holds u.mu.
func (u *useReporter) replace(roots []uint64, dropped bool) {
	u.current = &wirepb.UseReport{Roots: roots, Dropped: dropped, NoAtime: u.current.NoAtime, Housekeeping: u.current.Housekeeping}
}

func (u *useReporter) addRoot(root cfs.Ino) {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.hasRoots.Store(true)
	if len(u.current.Roots) >= use.MaxRoots-1 {
		root = cfs.RootIno
	}
	if !slices.Contains(u.current.Roots, uint64(root)) {
		u.replace(append(slices.Clip(u.current.Roots), uint64(root)), u.current.Dropped)
	}
}

// assumeRoot makes a client that reads without having declared a directory serve all of them.
func (u *useReporter) assumeRoot() {
	if !u.hasRoots.Load() {
		u.addRoot(cfs.RootIno)
	}
}

func (u *useReporter) noteDropped() {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.droppedUntil = time.Now().Add(reportDroppedFor)
	if !u.current.Dropped {
		u.replace(u.current.Roots, true)
	}
}

// report returns the report for a heartbeat.
func (u *useReporter) report() *wirepb.UseReport {
	u.mu.Lock()
	defer u.mu.Unlock()
	if u.current.Dropped && u.known == u.current && time.Now().After(u.droppedUntil) {
		u.replace(u.current.Roots, false)
	}
	return u.current
}

// accepted records that the leader has accepted a heartbeat.
func (u *useReporter) accepted(req *wirepb.Heartbeat) {
	u.mu.Lock()
	defer u.mu.Unlock()
	if u.known != req.Use || u.knownIn != cfs.SessionID(req.Session) {
		u.known, u.knownIn = req.Use, cfs.SessionID(req.Session)
		u.delivered.Notify()
	}
}

func (u *useReporter) isKnownIn(s cfs.SessionID) bool {
	u.mu.Lock()
	defer u.mu.Unlock()
	return u.known == u.current && u.knownIn == s
}

// DeclareRoot declares that a front end serves the tree of a directory. A purge elsewhere then does
// not depend on this client. If the directory is in a snapshot, its schedule spares that.
func (c *Client) DeclareRoot(root cfs.Ino) {
	c.use.addRoot(root)
	if root.IsSnapshot() { // Otherwise the schedule could delete it under the first program.
		ctx, cancel := context.WithTimeout(c.ctx, announceWithin)
		defer cancel()
		c.deliverUseReport(ctx)
	}
}

// deliverUseReport waits until the leader has the current report, and returns false if ctx ends.
func (c *Client) deliverUseReport(ctx context.Context) bool {
	for {
		delivered := c.use.delivered.Next()
		if c.use.isKnownIn(c.Session()) {
			return true
		}
		c.leases.HeartbeatNow()
		select {
		case <-delivered:
		case <-ctx.Done():
			return false
		}
	}
}

// reportReads serves the wire.RecallSync of a purge.
func (c *Client) reportReads(epoch uint64, ack *wirepb.Ack) {
	if !c.commitAccesses(c.ctx) {
		c.use.noteDropped()
	}
	if c.deliverUseReport(c.ctx) {
		ack.Kind = uint32(wire.AckSynced)
		c.leases.Acknowledge(epoch, ack)
	}
}
