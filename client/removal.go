package client

import (
	"context"
	"slices"
	"sync"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client/internal/ctxsync"
)

// removals are the commands on their way that may end an inode, since it was not open here when they were
// made. Who opens it meanwhile waits for them: either the removal sees that the inode is
// open, or the one who opens it sees the removal.
type removals struct {
	mu sync.Mutex // no other lock is taken under it
	// set has for each inode a channel for each of them, which is closed when it is over; under 0 those that may end any inode.
	set map[cfs.Ino][]chan struct{}
}

// begin notes a removal, until the returned function is called.
func (m *removals) begin(i cfs.Ino) (end func()) {
	done := make(chan struct{})
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.set == nil {
		m.set = map[cfs.Ino][]chan struct{}{}
	}
	m.set[i] = append(m.set[i], done)
	return func() {
		m.mu.Lock()
		defer m.mu.Unlock()
		left := slices.DeleteFunc(m.set[i], func(other chan struct{}) bool { return other == done })
		if m.set[i] = left; len(left) == 0 {
			delete(m.set, i)
		}
		close(done)
	}
}

// includes reports whether a removal of an inode is in progress.
func (m *removals) includes(i cfs.Ino) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return len(m.set[i]) > 0
}

// wait waits for the removals of now that may end an inode.
func (m *removals) wait(ctx context.Context, i cfs.Ino) error {
	m.mu.Lock()
	all := slices.Concat(m.set[0], m.set[i])
	m.mu.Unlock()
	for _, done := range all {
		select {
		case <-done:
		case <-ctx.Done():
			return ctxsync.Error(ctx, "open")
		}
	}
	return nil
}

// nobody is the number of no inode: an operation that is for it alone meets Conflict where there is one.
const nobody = ^cfs.Ino(0)

// holdTarget sets op.Ino if it is 0, and op.Hold if this client has that inode open. The inode
// stays open, or stays closed, until release is called.
func (c *Client) holdTarget(ctx context.Context, op *cfs.Op, dir cfs.Ino, name string) (release func()) {
	if op.Kind == cfs.OpRmdir {
		return func() {} // directories are not held
	}
	holdsNothing := func() bool { return c.openCount() == 0 && c.keeps.isEmpty() }
	if holdsNothing() {
		over := c.removals.begin(0)
		if holdsNothing() {
			return c.noteVictim(dir, name, over)
		}
		over()
	}
	if op.Ino == 0 {
		a, err := c.Lookup(ctx, dir, name)
		if cfs.KindOf(err) == cfs.NotFound && op.Flags == 0 { // An open file may get the name first.
			if op.Kind == cfs.OpRename {
				op.Flags = cfs.RenameNoreplace
			} else {
				op.Ino = nobody
			}
		}
		if err != nil {
			return c.removals.begin(0) // The operation will report the error.
		}
		op.Ino = a.Ino
	}
	over := c.removals.begin(op.Ino)
	n := c.inodes.find(op.Ino)
	if c.keeps.has(op.Ino) {
		n = c.open(op.Ino) // If the file becomes an orphan, this reference passes to the keep.
	} else if n == nil || !c.retain(n) {
		return over
	}
	over()
	op.Hold = true
	return func() { c.release(n) }
}

// noteVictim also records a removal under the inode that its name is known to resolve to, if that
// may have uncommitted data. It returns what ends both records.
func (c *Client) noteVictim(dir cfs.Ino, name string, end func()) func() {
	i, _ := c.cache.Listed(dir, name, c.leases.State().LeaseGen, c.inodes.holdsLease(dir))
	if i == 0 || c.inodes.find(i) == nil {
		return end
	}
	endVictim := c.removals.begin(i)
	return func() {
		endVictim()
		end()
	}
}
