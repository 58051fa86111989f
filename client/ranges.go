package client

import (
	"context"
	"errors"
	"time"

	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client/internal/coherence"
	"github.com/claudefs/claudefs/client/internal/ctxsync"
	"github.com/claudefs/claudefs/internal/ops"
	"github.com/claudefs/claudefs/internal/stride"
	"github.com/claudefs/claudefs/perm"
	"github.com/claudefs/claudefs/wire/wirepb"
)

// busyWriter is the longest pause between the writes of a handle that asks for range leases.
const busyWriter = time.Second

// writeHistory is what a handle's earlier writes predict. inode.mu guards it.
type writeHistory struct {
	stride.Predictor
	last time.Time
}

// isLeasedLocked reports whether range leases cover a write. An append needs the rest of the file.
func (n *inode) isLeasedLocked(at *spot, size int) bool {
	off, end := at.off, at.off+uint64(size)
	if at.appends {
		off, end = n.sizeLocked(), stride.All.End
	}
	return n.state.Covers(off, end) && n.rightsLocked().Has(coherence.BufferRanges)
}

// leaseRange tries to lease the bytes of a write to a shared file, and those of the likely next
// ones. It reports whether the write is covered, and so goes into a ranged chunk.
//
// Ranged chunks always precede the others, and never share a command with them. Only the others can
// wait for another client, so serving a recall never does.
func (f *File) leaseRange(ctx context.Context, at *spot, size int) bool {
	if f.flags&unix.O_DSYNC != 0 || at.from.Deferred || size == 0 || at.off > cfs.MaxFileSize-uint64(size) {
		return false
	}
	n := f.n
	n.mu.Lock()
	defer n.mu.Unlock()
	if !n.rightsLocked().Has(coherence.LeaseRanges) {
		return false
	}
	if n.rangeRequests == nil {
		n.rangeRequests = ctxsync.NewMutex()
	}
	want, predicted := f.history.Next(at.off, at.off+uint64(size))
	if at.appends {
		want, predicted = stride.Pattern{Off: n.attr.Size, End: stride.All.End}, true
	}
	now, covered := time.Now(), n.isLeasedLocked(at, size)
	predicted, f.history.last = predicted && now.Sub(f.history.last) < busyWriter, now
	if n.state.WriteShared(covered, predicted, now).Has(coherence.RequestRange) {
		n.requestRangeLocked(ctx, want)
		covered = n.isLeasedLocked(at, size)
		n.state.RangeRequested(covered)
	}
	if covered && !n.dirty.MayAddRanged() { // Concurrent writers would keep each other from buffering.
		n.mu.Unlock()
		defer n.mu.Lock()
		return n.flush(ctx) == nil
	}
	return covered
}

// requestRangeLocked asks the leader for a range lease, and unlocks the inode meanwhile. After a
// failure the write is committed instead.
func (n *inode) requestRangeLocked(ctx context.Context, want stride.Pattern) {
	c := n.c
	n.mu.Unlock()
	err := n.rangeRequests.Lock(ctx)
	if n.mu.Lock(); err != nil {
		return
	}
	defer n.rangeRequests.Unlock()
	s := c.sessions.Current()
	if holder, _ := n.state.RangeHolder(); holder != s.ID {
		n.mu.Unlock()
		err = c.submit(ctx, s, ops.RangeHolder{Ino: n.ino, Holds: true}.Op())
		if n.mu.Lock(); err != nil {
			return
		}
		n.state.SetRangeHolder(s.ID)
	}
	_, recalls := n.state.RangeHolder()
	n.mu.Unlock()
	a, err := c.ask(ctx, &cfs.Query{Kind: cfs.QueryLeaseRange, Session: s.ID, Ino: n.ino, Off: want.Off, End: want.End, Stride: want.Stride, RecordLen: want.Len})
	if n.mu.Lock(); err != nil || a.Next.End <= want.Off || n.queued.ops > 0 {
		return
	}
	if want.End = min(want.End, a.Next.End); n.state.GrantRange(want, recalls, time.Now()) {
		n.observeLocked(a.Attr)
	}
}

// revokeRanges ends the range leases, and waits for the commit of their data. It also drops the
// front end's pages, which no lease covers afterwards.
func (n *inode) revokeRanges() error {
	d := &n.dirty
	n.mu.Lock()
	upTo, a := d.Mark(), n.actLocked(n.state.RecallRanges())
	n.mu.Unlock()
	n.c.frontEnd.invalidateFor(n.ino, a)
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.waitLocked(n.c.ctx, func() bool { return !d.HasRanged(upTo) })
}

// serveRangeRecall serves a wire.RecallRanges.
func (c *core) serveRangeRecall(epoch uint64, i cfs.Ino, ack *wirepb.Ack) {
	if n := c.inodes.find(i); n == nil || n.revokeRanges() == nil {
		c.leases.Acknowledge(epoch, ack)
	}
}

// holdsRanges reports whether the cluster lists the client as a holder of range leases.
func (n *inode) holdsRanges() bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	holder, _ := n.state.RangeHolder()
	return holder != 0
}

// returnRanges ends the range leases, and the cluster's record of them.
func (n *inode) returnRanges() {
	c := n.c
	if n.rangeRequests.Lock(c.ctx) != nil {
		return
	}
	defer n.rangeRequests.Unlock()
	err := n.revokeRanges()
	n.mu.Lock()
	holder, _ := n.state.RangeHolder()
	n.mu.Unlock()
	if s := c.sessions.Current(); err == nil && holder == s.ID {
		err = c.submit(c.ctx, s, ops.RangeHolder{Ino: n.ino}.Op())
	}
	if err != nil { // The record ends with the session, and costs a recall at most.
		c.log.Debug("failed to return range leases", "ino", uint64(n.ino), "err", err)
	}
	n.mu.Lock()
	n.state.SetRangeHolder(0)
	n.mu.Unlock()
	c.inodes.settle(n)
}

// HasSetID reports whether a file has a set-user-ID or set-group-ID bit. Unlike GetAttr, it does
// not make other clients commit their writes.
func (c *Client) HasSetID(ctx context.Context, i cfs.Ino) (bool, error) {
	if c.inodes.has(i, coherence.NoPrivileges) {
		return false, nil
	}
	if _, cached := c.local.attr(i); cached || !c.Shared(i) {
		a, err := c.GetAttr(ctx, i)
		return perm.HasSetID(a.Mode), err
	}
	a, err := c.ask(ctx, &cfs.Query{Kind: cfs.QueryGetXattr, Ino: i, Name: perm.CapabilityXattr, Session: c.Session()})
	if err != nil && !errors.Is(err, cfs.NoAttr) {
		return false, err
	}
	return perm.HasSetID(a.Attr.Mode), nil
}
