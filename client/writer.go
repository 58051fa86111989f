package client

import (
	"context"
	"slices"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client/internal/session"
	"github.com/claudefs/claudefs/client/internal/stripeio"
	"github.com/claudefs/claudefs/internal/ctxtime"
	"github.com/claudefs/claudefs/internal/optrace"
)

// maxInlineTogether bounds the inline bytes of chunks that are sealed together. The Raft log is
// written three times and synced once for each MiB, while one stripe takes as many small writes.
const maxInlineTogether = 64 << 10

// reservedWait is how long a flush waits for full devices if the leader has reserved the space. The
// devices are then probably full of freed shards, which they are about to delete.
const reservedWait = 10 * time.Second

// put makes the bytes of chunks that were sealed together durable and starts their commit.
func (n *inode) put(ks []*chunk) {
	sess := n.c.sessions.Current()
	ctx, end := n.c.conn.BeginTrace(optrace.Commit, n.ino)
	start := time.Now()
	err := n.c.putChunks(ctx, sess, ks)
	for cfs.KindOf(err) == cfs.NoSpace && n.stall(ks, !sess.Space.IsEnforced() || time.Since(start) > reservedWait) {
		ctxtime.Sleep(ctx, session.MaxBackoff)
		err = n.c.putChunks(ctx, n.c.sessions.Current(), ks)
	}
	end(err)
	n.finishPut(ks, err)
}

// finishPut starts the commit of chunks, or records their loss.
func (n *inode) finishPut(ks []*chunk, err error) {
	if err != nil {
		defer n.c.inodes.settle(n)
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	ks = slices.DeleteFunc(ks, func(k *chunk) bool {
		if k.state != chunkDropped {
			k.state = chunkPut
			return false
		}
		n.c.free(k)
		return true
	})
	if len(ks) == 0 {
		return
	}
	if err != nil {
		n.removeChunksLocked(func(o *chunk) bool { return slices.Contains(ks, o) }, err)
		n.movedLocked()
	}
	n.advanceLocked() // after a failure too: what is put already may have waited for these chunks
}

// stall handles a put that found no space, and reports whether the put is to be retried. Accepted
// data is kept until there is room, unless its file is deleted. If report is true, the flushes that
// wait for the put fail.
func (n *inode) stall(ks []*chunk, report bool) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, k := range ks {
		k.settle()
	}
	blocked := func(c closedData) bool { // Deferred attributes wait for the chunks before the newest.
		return c.upTo.seq >= ks[0].seq || c.upTo.changes > n.dirty.changesDone && n.dirty.pendingSeq >= ks[0].seq
	}
	if i := slices.IndexFunc(n.closes, blocked); i >= 0 {
		if overdue := n.c.queue.Stall(n.closes[i].barrier, report); overdue && !n.queued.replaced {
			n.stopStoringLocked() // An unlink may depend on operations that wait for this data.
		}
	}
	if report {
		n.stalls++
		n.moved.Notify()
	}
	return slices.ContainsFunc(ks, func(k *chunk) bool { return k.state != chunkDropped })
}

// reportStall makes the flushes fail that wait for a commit behind another file's blocked data.
func (n *inode) reportStall() {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.stalls++
	n.moved.Notify()
}

// putInline turns chunks into inline extents, which needs no I/O. It returns false if they have to
// be written as stripes instead.
func (c *Client) putInline(ks []*chunk) bool {
	n := 0
	for _, k := range ks {
		n += k.n
	}
	if ks[0].n > cfs.MaxInline || n > maxInlineTogether || c.sessions.InlineFull.Load() {
		return false
	}
	for _, k := range ks {
		k.extents = []cfs.Extent{{Off: k.off, Len: uint64(k.n), Kind: cfs.ExtentInline, Inline: k.data()}}
	}
	return true
}

// putWeight returns the share of Client.puts that a put of n bytes takes. No pooled buffer is
// smaller than a shard.
func (c *core) putWeight(n int) int64 {
	return min(int64(max(n, cfs.MaxShardSize)), c.cfg.InFlightBytes)
}

// putChunks turns the bytes of chunks, a set of together's, into extents: inline where they are few, else as
// many stripes as the groups of the moment need, which the chunks share.
func (c *Client) putChunks(ctx context.Context, sess *session.Session, ks []*chunk) error {
	n := 0
	for _, k := range ks {
		if k.sess != sess { // another may have written there since that ended
			return cfs.E("put", cfs.NoSession, nil)
		}
		n += k.n
	}
	if c.putInline(ks) {
		return nil
	}
	weight := c.putWeight(n)
	if err := c.puts.Acquire(ctx, weight); err != nil {
		return cfs.E("put", cfs.Closed, err)
	}
	defer c.puts.Release(weight)
	buf := ks[0].slab.b
	if len(ks) > 1 {
		buf = c.packing.Get(n + stripeio.Padding)
		defer c.packing.Put(buf)
		at := 0
		for _, k := range ks {
			at += copy(buf[at:], k.data())
		}
	}
	in := &shared{sess: sess}
	in.chunks.Store(int32(len(ks)))
	for _, k := range ks {
		k.shared = in
	}
	for at := 0; at < n; {
		x, epoch, err := c.stripes.Put(ctx, sess, buf[at:], n-at)
		if err != nil {
			return err // the chunks leave, and with the last of them what was put
		}
		x.Off = uint64(at)
		at += int(x.Len)
		in.stripes, in.epochs = append(in.stripes, x), append(in.epochs, epoch)
	}
	from := uint64(0)
	for _, k := range ks {
		end := from + uint64(k.n)
		for i := range in.stripes {
			if x := &in.stripes[i]; x.Off < end && x.End() > from {
				part := x.Slice(max(x.Off, from), min(x.End(), end))
				part.Off += k.off - from
				k.extents = append(k.extents, part)
			}
		}
		from = end
	}
	return nil
}
