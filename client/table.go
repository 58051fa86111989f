package client

import (
	"sync"
	"sync/atomic"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client/internal/coherence"
	"github.com/claudefs/claudefs/client/internal/metacache"
	"github.com/claudefs/claudefs/internal/ctxtime"
)

const tableShards = 64

// inodeTable is the inodes that are open here, that this session owns, or that have something that is not committed, or a
// failure that nobody has been told of.
type inodeTable struct {
	client *Client // for new inodes
	shard  [tableShards]struct {
		mu sync.Mutex // before inode.mu
		m  map[cfs.Ino]*inode
	}
	open atomic.Int64 // inodes with references
	// retained counts the inodes that only an unreported error keeps here.
	retained atomic.Int64
}

// maxRetained bounds them. Further errors are only logged.
const maxRetained = 1024

func (t *inodeTable) lock(i cfs.Ino) (m map[cfs.Ino]*inode, unlock func()) {
	s := &t.shard[metacache.HashIno(i)>>58%tableShards]
	s.mu.Lock()
	if s.m == nil {
		s.m = map[cfs.Ino]*inode{}
	}
	return s.m, s.mu.Unlock
}

// find is the shared state of an inode, or nil.
func (t *inodeTable) find(i cfs.Ino) *inode {
	s := &t.shard[metacache.HashIno(i)>>58%tableShards]
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.m[i]
}

// all are the inodes of now.
func (t *inodeTable) all() []*inode {
	var all []*inode
	for i := range t.shard {
		s := &t.shard[i]
		s.mu.Lock()
		for _, n := range s.m {
			all = append(all, n)
		}
		s.mu.Unlock()
	}
	return all
}

// opens are the inodes that are open, of which the first are open for writing.
func (t *inodeTable) opens() (all []uint64, written int) {
	for i := range t.shard {
		s := &t.shard[i]
		s.mu.Lock()
		for i, n := range s.m {
			if !n.isOpen() && !n.hasSharedDirtyData() {
				continue
			}
			all = append(all, uint64(i))
			if n.isWritten() {
				all[written], all[len(all)-1] = all[len(all)-1], all[written]
				written++
			}
		}
		s.mu.Unlock()
	}
	return all, written
}

// isWritten reports whether the inode is open for writing or has dirty data.
func (n *inode) isWritten() bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.isWrittenLocked()
}

func (n *inode) isWrittenLocked() bool { return n.writers > 0 || n.dirty.HasData() }

// orphan marks an inode that loses its last name, and reports whether it is open.
func (t *inodeTable) orphan(i cfs.Ino) bool {
	m, unlock := t.lock(i)
	defer unlock()
	n := m[i]
	if n == nil || !n.isOpen() {
		return false
	}
	n.orphan.Store(true)
	return true
}

// settle forgets an inode that is neither open nor owned and has nothing that is to be committed.
func (t *inodeTable) settle(n *inode) {
	m, unlock := t.lock(n.ino)
	defer unlock()
	t.settleLocked(m, n)
}

func (t *inodeTable) settleLocked(m map[cfs.Ino]*inode, n *inode) {
	if n.isOpen() || m[n.ino] != n || n.isPinned() {
		return
	}
	if err := n.peekError(); err != nil {
		if n.retained {
			return
		}
		n.c.log.Error("write-back failed after the file was closed; its next fsync will report the error", "ino", uint64(n.ino), "err", err)
		if t.retained.Load() < maxRetained {
			t.retained.Add(1)
			n.retained = true
			return
		}
	}
	if n.retained {
		t.retained.Add(-1)
	}
	n.c.cache.NoteEvicted(n.ino)
	n.dropRecord()
	delete(m, n.ino)
}

// getLocked returns the entry of an inode in its shard m, and creates it if necessary.
func (t *inodeTable) getLocked(m map[cfs.Ino]*inode, i cfs.Ino) *inode {
	n := m[i]
	if n == nil {
		n = &inode{c: t.client, ino: i, state: coherence.New(i), order: newOrder()}
		m[i] = n
	}
	return n
}

// open takes a reference to the shared state of an inode.
func (c *Client) open(i cfs.Ino) *inode {
	m, unlock := c.inodes.lock(i)
	defer unlock()
	n := c.inodes.getLocked(m, i)
	c.ref(n)
	return n
}

func (c *Client) ref(n *inode) {
	if n.refs.Add(1) == 1 {
		c.inodes.open.Add(1)
	}
}

// retain takes one more reference of an inode that may just be closing.
func (c *Client) retain(n *inode) bool {
	_, unlock := c.inodes.lock(n.ino)
	defer unlock()
	if !n.isOpen() {
		return false
	}
	c.ref(n)
	return true
}

func (c *Client) openCount() int { return int(c.inodes.open.Load()) }

// release gives a reference back. The last one of an inode without a name tells
// the cluster that it can go. What is not committed then stays until it is.
func (c *Client) release(n *inode) {
	m, unlock := c.inodes.lock(n.ino)
	if n.refs.Load() == 1 && n.orphan.Load() && c.keeps.adopt(n) {
		unlock()
		return
	}
	if n.refs.Load() == 1 && n.orphan.Load() && n.discard() && c.ctx.Err() == nil {
		unlock()
		// It may have a name yet: the cluster is told that it can go when it has all.
		c.wg.Go(func() {
			if err := n.flush(c.ctx); err != nil {
				c.log.Warn("data written before a close was lost", "ino", uint64(n.ino), "err", err)
			}
			n.awaitCommit(c.ctx)
			c.release(n)
		})
		return
	}
	last := n.refs.Add(-1) == 0
	over := func() {}
	if last {
		if n.orphan.Load() {
			over = c.removals.begin(n.ino)
		}
		n.registered.Store(false)
		c.inodes.open.Add(-1)
		n.streams.Reset()
		n.closed()
		c.inodes.settleLocked(m, n)
	}
	unlock()
	if !last || !n.orphan.Load() {
		over()
		return
	}
	c.cache.EvictAttr(n.ino)
	if !n.isGone() {
		over()
		c.wg.Go(func() { c.releaseLater(n.ino) })
		return
	}
	c.giveUpHold(n.ino, over)
}

// Bounds of the wait for a name to go that the cluster has asked about.
const (
	lateFirst = 20 * time.Millisecond
	lateLast  = 10 * time.Second
)

// releaseLater gives up the hold of an inode whose name another session was about to
// take when it was asked whether it is open here: the hold comes with that command,
// which may come later than the last close. It may also be a file that is being made without a name, and not open yet.
func (c *Client) releaseLater(i cfs.Ino) {
	for wait := lateFirst; wait < lateLast; {
		a, err := c.ask(c.ctx, &cfs.Query{Kind: cfs.QueryGetAttr, Ino: i})
		over := c.removals.begin(i)
		making := c.nameless.Load() > 0 // before it is asked whether it is open
		switch {
		case c.ctx.Err() != nil:
			c.holds.interrupt(i)
			over()
			return
		case cfs.KindOf(err) == cfs.Stale, c.inodes.orphan(i):
			over()
			return // It is gone, or open again: then its last close comes here.
		case err == nil && a.Attr.Nlink == 0 && !making:
			c.giveUpHold(i, over)
			return
		}
		over()
		if ctxtime.Sleep(c.ctx, wait); !making {
			wait *= 2
		}
	}
}
