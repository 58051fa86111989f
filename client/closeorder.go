package client

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/claudefs/claudefs/cfs"
)

// removalWait bounds how long an unlink waits for other files, which may need the space that it
// frees.
const removalWait = 10 * time.Second

// closeOrder keeps a rename, link or unlink from being committed before the files that were closed
// earlier, at a site that replicates. Programs publish such files, or delete their predecessors.
// Another mount would recall the data when it looks, but the other site cannot.
type closeOrder struct {
	mu     sync.Mutex // after inode.mu
	closes uint64
	files  map[*inode]uint64 // that may still be dirty, with the number of their last close
	stuck  *inode            // the one of them whose flush has failed last
}

func (o *closeOrder) add(n *inode) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.closes++; o.files == nil {
		o.files = map[*inode]uint64{}
	}
	o.files[n] = o.closes
}

func (o *closeOrder) list() map[*inode]uint64 {
	o.mu.Lock()
	defer o.mu.Unlock()
	return maps.Clone(o.files)
}

// forget drops a file, unless it has been closed again.
func (o *closeOrder) forget(n *inode, number uint64) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.files[n] == number {
		delete(o.files, n)
	}
	if o.stuck == n {
		o.stuck = nil
	}
}

// isStuck reports whether a file that could not be flushed is still dirty.
func (o *closeOrder) isStuck() bool {
	o.prune()
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.stuck != nil
}

// prune drops the files that are committed.
func (o *closeOrder) prune() {
	for n, number := range o.list() {
		n.mu.Lock()
		if !n.dirtyLocked() {
			o.forget(n, number)
		}
		n.mu.Unlock()
	}
}

// commit flushes the files. It leaves write-back errors to their handles.
func (o *closeOrder) commit(ctx context.Context) error {
	files := o.list()
	oldestFirst := slices.SortedFunc(maps.Keys(files), func(x, y *inode) int { return cmp.Compare(files[x], files[y]) })
	for _, n := range oldestFirst[:max(len(files)-1, 0)] { // They share commands.
		n.mu.Lock()
		n.startCommitLocked()
		n.mu.Unlock()
	}
	for _, n := range slices.Backward(oldestFirst) {
		if err := n.flush(ctx); err != nil {
			o.mu.Lock()
			o.stuck, o.files[n] = n, max(o.files[n], files[n])
			o.mu.Unlock()
			return err
		}
		o.forget(n, files[n])
	}
	return nil
}

// commitBeforeUnlink is closeOrder.commit, unless the other site has no data of the name to lose.
// After one wait in vain on full devices, the unlinks that make room do not wait again.
func (c *Client) commitBeforeUnlink(ctx context.Context, dir cfs.Ino, name string) {
	if !c.maps.Current().Settings.Replicated || c.stripes.AnyFull() && c.closed.order.isStuck() {
		return
	}
	i, _ := c.local.name(dir, name)
	if n := c.inodes.find(i); n != nil && n.isUncommitted() {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, removalWait)
	defer cancel()
	if err := c.closed.order.commit(ctx); err != nil {
		c.log.Debug("removing a file before earlier ones are committed", "err", err)
	}
}

// isUncommitted reports whether the cluster is known to have none of a file's data.
func (n *inode) isUncommitted() bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.lease == leaseHeld && n.attr.Size == 0 && len(n.chunks) > 0 && !n.committing
}
