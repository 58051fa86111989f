package client

import (
	"cmp"
	"context"
	"sync"
	"time"
)

// commitClosedAfter is how long the dirty data of a closed file waits for other files to share its
// commit.
const commitClosedAfter = 20 * time.Millisecond

// closedFiles collects the files that were closed with dirty data under an exclusive lease.
type closedFiles struct {
	delay time.Duration // commitClosedAfter, except in tests
	added chan struct{} // signaled when inodes is no longer empty

	mu     sync.Mutex // after inode.mu
	inodes []*inode
}

// commitSoonLocked schedules the commit of the inode's dirty data and attributes. The session keeps
// the exclusive lease.
func (n *inode) commitSoonLocked() {
	if n.scheduled || len(n.chunks) == 0 && n.pend.mask == 0 {
		return
	}
	n.scheduled = true
	q := &n.c.closed
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.inodes = append(q.inodes, n); len(q.inodes) == 1 {
		signal(q.added)
	}
}

// SyncAll commits all dirty data and queued namespace operations, as syncfs(2) does. It returns the
// first write-back error that no handle has reported, and leaves it for the file's next Sync.
func (c *Client) SyncAll(ctx context.Context) error {
	all := c.inodes.all()
	err := c.commitAll(ctx, all)
	for _, n := range all {
		err = cmp.Or(err, n.secret())
	}
	return err
}

// commitClosed starts the commits of closed files until the client ends.
func (c *Client) commitClosed() {
	q := &c.closed
	for {
		select {
		case <-c.ctx.Done():
			return
		case <-q.added:
		}
		sleep(c.ctx, q.delay)
		q.mu.Lock()
		batch := q.inodes
		q.inodes = nil
		q.mu.Unlock()
		for _, n := range batch {
			n.mu.Lock()
			n.scheduled = false
			n.sealLocked(func(*chunk) bool { return true })
			n.dueLocked()
			n.mu.Unlock()
		}
	}
}
