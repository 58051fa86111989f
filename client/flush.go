package client

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client/internal/ctxsync"
	"github.com/claudefs/claudefs/client/internal/session"
	"github.com/claudefs/claudefs/internal/invariants"
	"github.com/claudefs/claudefs/internal/optrace"
)

// writeBackLocked starts to commit the chunks that match which and, if attrs is set, the deferred
// attribute changes.
func (n *inode) writeBackLocked(which func(*chunk) bool, attrs bool) {
	n.sealLocked(which, attrs)
	n.advanceLocked()
}

// sealLocked is writeBackLocked without the start of a commit.
func (n *inode) sealLocked(which func(*chunk) bool, attrs bool) {
	d := &n.dirty
	d.pendingDue = d.pending.mask != 0 && (d.pendingDue || attrs)
	due := func(k *chunk) bool { return which(k) || d.pendingDue && k.seq <= d.pendingSeq }
	var pack packer
	pack.takeLocked(n, due)
	pack.start(n.c)
	var sealed []*chunk
	stale := func(k *chunk) bool { return k.sess != n.c.sessions.Current() }
	for _, k := range d.chunks {
		if k.state != chunkOpen || !due(k) {
			continue
		}
		k.seal()
		if k.borrowed != nil && !stale(k) {
			k.extents, k.state = k.borrowed, chunkPut
		} else {
			sealed = append(sealed, k)
		}
	}
	for _, ks := range together(sealed) {
		if slices.ContainsFunc(ks, stale) || !n.c.putInline(ks) {
			n.c.wg.Go(func() { n.put(ks) })
			continue
		}
		for _, k := range ks {
			k.state = chunkPut
		}
	}
}

// flush waits until everything written so far is committed or has failed, which the handles report.
// It returns ctx's error, or cfs.NoSpace if the devices are full. The data then stays dirty.
func (n *inode) flush(ctx context.Context) error {
	n.mu.Lock()
	defer n.mu.Unlock()
	upTo, stalls := n.dirty.mark(), n.stalls
	n.sealLocked(anyChunk, true)
	if w := n.nextCommitLocked(); w != nil && !n.commitOnThreadLocked(ctx, w) {
		n.sendLocked(w)
	}
	err := n.waitLocked(ctx, func() bool { return n.dirty.isDone(upTo) || n.stalls != stalls })
	if err == nil && !n.dirty.isDone(upTo) {
		err = cfs.Errorf("flush", cfs.NoSpace, "the devices are full; the data stays in memory until space is freed")
	}
	return err
}

// sync is flush, and also waits for the queued changes to the inode's names.
func (n *inode) sync(ctx context.Context) error {
	if err := n.flush(ctx); err != nil {
		return err
	}
	n.setUnsynced(false)
	return n.c.queue.Await(ctx, n.ino)
}

// awaitCommit waits until no commit is in flight, or ctx ends. A flush does not wait for one that
// only returns the lease.
func (n *inode) awaitCommit(ctx context.Context) {
	n.mu.Lock()
	defer n.mu.Unlock()
	_ = n.waitLocked(ctx, func() bool { return n.commit == nil })
}

// waitLocked waits until the inode's commits make done return true.
func (n *inode) waitLocked(ctx context.Context, done func() bool) error {
	if done() {
		return nil
	}
	n.waiters++
	defer func() { n.waiters-- }()
	defer optrace.From(ctx).Since(optrace.Commit, time.Now())
	for n.expediteLocked(); !done(); {
		if ctx.Err() != nil {
			return ctxsync.Error(ctx, "flush")
		}
		moved := n.moved.Next()
		n.mu.Unlock()
		select {
		case <-moved:
		case <-ctx.Done():
		}
		n.mu.Lock()
	}
	return nil
}

// settled calls fn when all writes are committed, and blocks new ones meanwhile.
func (n *inode) settled(ctx context.Context, fn func() error) error {
	if err := n.order.take(ctx, orderAlone); err != nil {
		return err
	}
	defer n.order.Release(orderAlone)
	if err := n.flush(ctx); err != nil {
		return err
	}
	n.reallocated.Store(true)
	return fn()
}

// removeChunksLocked removes the chunks that match which. If err is not nil, their data is lost.
// The caller must call movedLocked.
func (n *inode) removeChunksLocked(which func(*chunk) bool, err error) {
	n.dirty.chunks = slices.DeleteFunc(n.dirty.chunks, func(k *chunk) bool {
		if !which(k) {
			return false
		}
		if err != nil && !n.gone && !n.c.meansDeleted(err) {
			n.c.salvage.add(n.ino, k.off, k.data(), err)
		}
		if k.state == chunkSealed || k.state == chunkCommitting {
			k.state = chunkDropped // Its put or commit has the slab.
		} else {
			n.c.free(k)
		}
		return true
	})
	if err != nil {
		n.loseLocked(err)
	}
}

// meansDeleted reports whether a commit has failed only because its file was deleted.
func (c *core) meansDeleted(err error) bool { return errors.Is(err, cfs.Stale) && !c.confined() }

// loseLocked records that an accepted change will never be committed.
func (n *inode) loseLocked(err error) {
	if n.errs.recordLoss(err); n.c.meansDeleted(err) || n.gone && !n.queued.storeFirst {
		err = nil
	}
	n.releaseClosesLocked(err)
}

// movedLocked wakes the waiters after dirty data has left, or the exclusive lease has ended.
func (n *inode) movedLocked() {
	if invariants.Enabled {
		n.checkWriteBackLocked()
	}
	n.updateClosesLocked()
	n.recordLocked(0)
	n.pruneUsersLocked()
	n.moved.Notify()
}

// free releases the memory and the reservation of a chunk.
func (c *Client) free(k *chunk) {
	k.unstage()
	k.settle()
	c.memory.put(k.slab)
	k.sess.Space.Spend(k.reserved)
	k.slab, k.reserved = nil, 0
}

// abandon discards the lease and the dirty data of a session that has ended.
func (n *inode) abandon(old *session.Session, err error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	ofOld := func(k *chunk) bool { return k.sess == old }
	if n.dirty.hasAttrs() || slices.ContainsFunc(n.dirty.chunks, ofOld) {
		n.removeChunksLocked(ofOld, err)
	}
	n.releaseLeaseLocked(old.ID)
	n.dirty.dropPending()
	n.dropExtentsLocked()
	n.movedLocked()
	n.advanceLocked()
}
