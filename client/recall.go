package client

import (
	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client/internal/session"
	"github.com/claudefs/claudefs/wire"
	"github.com/claudefs/claudefs/wire/wirepb"
)

// recall serves a recall. Only those of exclusive leases and dirty data wait for the cluster.
func (c *Client) recall(epoch uint64, r *wirepb.Recall) {
	i, dir := cfs.Ino(r.Ino), cfs.Ino(r.Dir)
	ack := &wirepb.Ack{Id: r.Id, Kind: uint32(wire.AckDropped)}
	var above func(Observer)
	switch wire.RecallKind(r.Kind) {
	case wire.RecallAttr:
		if i.IsKept() {
			ack.Kind = uint32(c.probeKept(i.Unkept()))
			break
		}
		if c.snapshot.Load().recalled(i); r.Idle {
			ack.Kind = uint32(c.probe(epoch, i))
			break
		}
		above = func(o Observer) { o.ForgetInode(i) }
		if c.recallAttr(epoch, i, r.AttrsOnly) {
			ack.Kind, above = uint32(wire.AckOpen), func(Observer) { c.frontEnd.content().ForgetAttrs(i) }
		}
	case wire.RecallName:
		c.cache.RecallName(dir, string(r.Name))
		c.prefetcher.Recalled(dir, c.leases.Now())
		above = func(o Observer) { forgetEntry(o, dir, string(r.Name)) }
	case wire.RecallList:
		c.cache.RecallListing(dir)
		above = func(o Observer) { o.ForgetNames(dir) }
	case wire.RecallNames:
		c.cache.RecallNames(dir)
		above = func(o Observer) { o.ForgetNames(dir) }
	case wire.RecallOpen:
		i = i.Unkept()
		c.cache.RecallAttr(i)
		c.holdIfKept(i)
		if c.inodes.orphan(i) {
			ack.Kind = uint32(wire.AckOpen)
		} else if r.Held { // for this session, which did not answer in time: nobody else gives it up
			c.wg.Go(func() { c.releaseLater(i) })
		}
	case wire.RecallReport:
		c.serveReport(epoch, i, ack, r.Idle)
		return
	case wire.RecallShare:
		c.shareFor(epoch, i, ack, r.Flush)
		return
	case wire.RecallExclusive:
		c.returnLeaseFor(epoch, i, ack)
		return
	case wire.RecallRanges:
		c.wg.Go(func() { c.serveRangeRecall(epoch, i, ack) })
		return
	case wire.RecallLocks:
		c.wg.Go(func() {
			c.locks.Recall(i)
			c.leases.Acknowledge(epoch, ack)
		})
		return
	case wire.RecallSync:
		c.wg.Go(func() { c.serveSync(epoch, r, ack) })
		return
	default:
		c.log.Warn("ignoring a lease recall of an unknown kind", "kind", r.Kind)
	}
	if above == nil || c.frontEnd.observer.Load() == nil {
		c.leases.Acknowledge(epoch, ack)
		return
	}
	c.wg.Go(func() { // other recalls do not wait
		c.frontEnd.invalidate(above)
		c.leases.Acknowledge(epoch, ack)
	})
}

// serveSync commits the buffered changes, or those that a purge or a rename needs.
func (c *Client) serveSync(epoch uint64, r *wirepb.Recall, ack *wirepb.Ack) {
	switch {
	case r.Idle:
		c.reportReads(epoch, ack)
	case r.Ino != 0:
		c.commitForRename(epoch, ack)
	default:
		c.syncFor(epoch, r.MapVersion, ack)
	}
}

// recallAttr ends the read lease of an inode, and reports whether it stays for the content.
func (c *Client) recallAttr(epoch uint64, i cfs.Ino, contentStays bool) bool {
	_, cached := c.cache.Attr(i, c.leases.State().LeaseGen)
	c.cache.RecallAttr(i)
	c.writeBehind.policy.noteForeignChange(i, c.leases.Now())
	if !c.inodes.holdsLease(i) { // That lease is recalled before anything changes.
		c.cache.EvictListing(i) // A directory may be moving, and its listing has the parent.
	}
	n := c.inodes.find(i)
	return n != nil && n.recallRead(epoch, contentStays, cached)
}

// serveReport answers with the attributes of an exclusively leased inode, or returns the lease.
func (c *Client) serveReport(epoch uint64, i cfs.Ino, ack *wirepb.Ack, returnIdle bool) {
	if returnIdle && c.recallIdle(i) {
		c.returnLeaseFor(epoch, i, ack)
		return
	}
	if c.queue.Affects(i) { // reported attributes must be durable
		c.wg.Go(func() { c.reportFor(epoch, i, ack) })
		return
	}
	a, ok := c.inodes.reportAttr(i)
	if !ok { // the grant has not arrived yet, or the lease is being returned
		c.returnLeaseFor(epoch, i, ack)
		return
	}
	ack.Kind, ack.Attr = uint32(wire.AckReport), wire.AttrToPB(&a)
	c.leases.Acknowledge(epoch, ack)
}

// recallIdle reports whether the exclusive lease of a file can be returned as part of a batch.
func (c *Client) recallIdle(i cfs.Ino) bool {
	n := c.inodes.find(i)
	if n == nil || n.isOpen() {
		return false
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	n.returning.batched = n.state.State().HasLease() && !n.state.Lease().Dir
	return n.returning.batched
}

// reportFor reports the attributes of an inode once its queued operations are durable.
func (c *Client) reportFor(epoch uint64, i cfs.Ino, ack *wirepb.Ack) {
	if session.RetryWhileFull(func() error { return c.queue.Await(c.ctx, i) }) != nil {
		return
	}
	a, ok := c.inodes.reportAttr(i)
	if !ok {
		c.returnLeaseFor(epoch, i, ack)
		return
	}
	ack.Kind, ack.Attr = uint32(wire.AckReport), wire.AttrToPB(&a)
	c.leases.Acknowledge(epoch, ack)
}

// returnLeaseFor returns an exclusive lease in the background, and then acknowledges its recall.
// The front end is invalidated first, which writes back its dirty pages.
func (c *Client) returnLeaseFor(epoch uint64, i cfs.Ino, ack *wirepb.Ack) {
	end := c.writeBehind.policy.beginRecall(i, c.leases.Now())
	c.cache.RecallExclusive(i)
	c.fileLeases.recalled(i)
	c.wg.Go(func() {
		defer end()
		c.exclusive.freezeForRecall(i)
		if err := c.returnLease(c.ctx, i); err != nil {
			c.log.Warn("failed to return an exclusive lease", "ino", uint64(i), "err", err)
		}
		c.leases.Acknowledge(epoch, ack)
	})
}
