package client

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client/internal/metacache"
)

// Bounds and times of what this client acquires of what others have made.
const (
	// contestedFor is how long a directory is left alone that somebody else has needed.
	contestedFor = time.Second
	// busyFor is how long after a change of a directory another makes it worth to read its names.
	busyFor = 10 * time.Second
	// learnEvery is how long the names of a directory are not read again for nothing.
	learnEvery = 100 * time.Millisecond
	// largeFor is how long a directory with more than maxLearned entries is not read again.
	largeFor = time.Minute
	// maxWatched bounds the directories of which is noted that they were changed, or needed, lately.
	maxWatched = 4096
	// maxLearned bounds the names that are read so that a directory can be acquired.
	maxLearned = 4 * dirPage
)

// acquiring decides which directories this session asks to own, so that what it does there next is done in memory:
// those that it changes, whose names it all knows, and that nobody else has needed lately.
type acquiring struct {
	mu        sync.Mutex // no other lock is taken under it
	changed   map[cfs.Ino]int64
	contested map[cfs.Ino]int64
	learnt    map[cfs.Ino]int64 // when their names were read, for this; all by boot time
	learning  atomic.Bool
}

// note sets when something has happened to a directory last, and is whether it had within a time before.
func note(m *map[cfs.Ino]int64, dir cfs.Ino, now int64, within time.Duration) (again bool) {
	at, known := (*m)[dir]
	if *m == nil || !known && len(*m) >= maxWatched {
		*m = map[cfs.Ino]int64{}
	}
	(*m)[dir] = now
	return known && now-at < int64(within)
}

// needed notes that somebody else needs a directory that this session owned.
func (a *acquiring) needed(dir cfs.Ino, now int64) {
	a.mu.Lock()
	defer a.mu.Unlock()
	note(&a.contested, dir, now, contestedFor)
}

// wants notes that names of a directory change, and reports that nobody else has needed it lately, and whether it was changed
// shortly before.
func (a *acquiring) wants(dir cfs.Ino, now int64) (free, again bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	again = note(&a.changed, dir, now, busyFor)
	at, known := a.contested[dir]
	return !known || now-at >= int64(contestedFor), again
}

// mayAcquire reports whether to acquire the directory that op changes. That pays if the next changes
// can be made in memory: all entries are cached, or cached entries are being removed one after another.
// If the directory is changed repeatedly and its entries are not cached, mayAcquire reads them.
func (c *Client) mayAcquire(ctx context.Context, op *cfs.Op) bool {
	dir := op.Dir
	// Everybody looks into the root.
	if !c.behind.on || dir == cfs.RootIno || !c.mayOwn(cfs.ModeDir) || c.inodes.isCrowded() {
		return false
	}
	if n := c.find(dir); n != nil && n.isOwning() {
		return false
	}
	free, again := c.acquiring.wants(dir, c.leases.Now())
	removed, _ := c.cache.Listed(dir, op.Name, c.leases.State().LeaseGen, false)
	return free && (c.listed(dir) || again && (op.Kind == cfs.OpUnlink && removed != 0 || c.learn(ctx, dir)))
}

// listed reports that all names of a directory are known under a lease.
func (c *Client) listed(dir cfs.Ino) bool {
	_, known := c.cache.Listed(dir, "", c.leases.State().LeaseGen, false)
	return known
}

// learn reads the names of a directory, one directory at a time and each now and then: while others of this client change it that
// may be in vain.
func (c *Client) learn(ctx context.Context, dir cfs.Ino) bool {
	if !c.acquiring.begin(dir, c.leases.Now()) {
		return false
	}
	defer c.acquiring.learning.Store(false)
	p := &metacache.Page{After: metacache.Pos{Order: metacache.ByName}, More: true}
	for read := 0; p.More; read += dirPage {
		if read >= maxLearned {
			c.acquiring.tooLarge(dir, c.leases.Now())
			return false
		}
		var err error
		if p, err = c.readPage(ctx, dir, p.End(), freeAttrs); err != nil {
			return false
		}
	}
	return c.listed(dir)
}

// tooLarge records that a directory has more than maxLearned entries, so that it is not read again soon.
func (a *acquiring) tooLarge(dir cfs.Ino, now int64) {
	a.mu.Lock()
	defer a.mu.Unlock()
	note(&a.learnt, dir, now+int64(largeFor), learnEvery)
}

// begin notes that a directory is read, if it is to be.
func (a *acquiring) begin(dir cfs.Ino, now int64) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	if at, known := a.learnt[dir]; known && now-at < int64(learnEvery) || !a.learning.CompareAndSwap(false, true) {
		return false
	}
	note(&a.learnt, dir, now, learnEvery)
	return true
}
