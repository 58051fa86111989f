package fuse

import (
	"sync/atomic"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/fuse/internal/kernelcache"
)

const (
	// slowExpiry is how long a recall may wait for entries before their directory counts as contended.
	slowExpiry = 10 * time.Millisecond
	// maxExpiring bounds the notifications that wait for a directory's lock. Each blocks a thread.
	maxExpiring = 64
)

// entryKey identifies a directory entry, present or absent.
type entryKey struct {
	dir  cfs.Ino
	name string
}

// entryExpirer invalidates the directory entries that the kernel has cached.
//
// INVAL_ENTRY waits for the directory's lock, whose holder may be waiting for the very recall that
// is being served. So a goroutine sends it, and the recall ends when it returns or when the entry
// has expired, whichever comes first. EXPIRE_ONLY keeps the dentry hashed, so that working
// directories, mounts and overlayfs layers on it stay intact. A kernel without that flag gets no
// notification.
type entryExpirer struct {
	caches *caches
	// notify sends INVAL_ENTRY with EXPIRE_ONLY. It is nil before Linux 6.2.
	notify   atomic.Pointer[func(entryKey) error]
	expiring chan struct{} // a semaphore
}

// grant records that the reply to r is about to cache an entry. It reports whether it may.
func (c *entryExpirer) grant(r *request, k entryKey, present bool) bool {
	reply := r.reply()
	n := c.caches.lock(k.dir)
	defer n.Unlock()
	// The kernel revalidates a present entry without the directory's lock.
	return n.GrantEntry(k.name, reply, r.op == opLookup && present)
}

// get returns an entry if the kernel may trust it, and otherwise none.
func (c *entryExpirer) get(k entryKey) []kernelcache.NamedEntry {
	n := c.caches.lock(k.dir)
	defer n.Unlock()
	if e, ok := n.Entry(k.name); ok {
		return []kernelcache.NamedEntry{{Entry: e, Dir: k.dir, Name: k.name}}
	}
	return nil
}

// inDir returns the entries of a directory that the kernel may trust.
func (c *entryExpirer) inDir(dir cfs.Ino) []kernelcache.NamedEntry {
	n := c.caches.lock(dir)
	defer n.Unlock()
	return n.Entries()
}

// hasGrants reports whether the kernel may have cached an entry of a directory.
func (c *entryExpirer) hasGrants(dir cfs.Ino) bool {
	return c.caches.holds(dir, (*kernelcache.Record).HasEntries)
}

// moved extends the grant of from to another name, because a rename keeps the dentry's timeout. It
// reports whether from had a grant.
func (c *entryExpirer) moved(from, to entryKey) bool {
	n := c.caches.lock(from.dir)
	e, ok := n.Entry(from.name)
	n.Unlock()
	if ok {
		c.caches.record(to.dir, func(n *kernelcache.Record) { n.AddEntry(to.name, e) })
	}
	return ok
}

// removed records that the kernel drops an entry when it gets the reply to r.
func (c *entryExpirer) removed(r *request, k entryKey) {
	if r.standIn != 0 {
		return // The kernel drops the entry below the stand-in, and keeps the recorded one.
	}
	reply := r.reply()
	c.caches.record(k.dir, func(n *kernelcache.Record) { n.RemoveEntry(k.name, reply) })
}

// forgetEntry returns when the kernel no longer trusts an entry.
func (c *entryExpirer) forgetEntry(k entryKey) { c.recall(k.dir, c.get(k)) }

// forgetDir returns when the kernel no longer trusts any entry of a directory.
func (c *entryExpirer) forgetDir(dir cfs.Ino) { c.recall(dir, c.inDir(dir)) }

// recall expires entries of a directory for another client.
func (c *entryExpirer) recall(dir cfs.Ino, entries []kernelcache.NamedEntry) {
	start := c.caches.now()
	c.caches.record(dir, func(n *kernelcache.Record) { n.Changing(len(entries) > 0) })
	c.expire(entries)
	if len(entries) > 0 && c.caches.now()-start >= slowExpiry {
		c.caches.record(dir, (*kernelcache.Record).Contend)
	}
}

// expire returns when each of the entries has been invalidated or has timed out.
func (c *entryExpirer) expire(entries []kernelcache.NamedEntry) {
	notify := c.notify.Load()
	if notify == nil || len(entries) == 0 {
		c.waitOut(c.caches.fs.stop, entries)
		return
	}
	var remaining []kernelcache.NamedEntry
	notified := make(chan struct{})
	go func() {
		defer close(notified)
		remaining = c.invalidate(*notify, entries)
	}()
	if !c.waitOut(notified, entries) {
		c.waitOut(c.caches.fs.stop, remaining)
	}
}

// waitOut waits until entries have timed out. It returns false if cancel is closed first.
func (c *entryExpirer) waitOut(cancel <-chan struct{}, entries []kernelcache.NamedEntry) bool {
	return poll(cancel, func() time.Duration {
		for ; len(entries) > 0; entries = entries[1:] {
			now := c.caches.now()
			entries[0].Replies().ConfirmExited(now, c.caches.hasExited)
			if left := entries[0].Expires(now) - now; left > 0 {
				return left
			}
		}
		return 0
	})
}

// invalidate notifies the kernel of each entry that has not expired. It returns those that it could
// not invalidate.
func (c *entryExpirer) invalidate(notify func(entryKey) error, entries []kernelcache.NamedEntry) (failed []kernelcache.NamedEntry) {
	for _, e := range entries {
		c.caches.awaitSettled(e.Renewing())
	}
	select {
	case c.expiring <- struct{}{}:
		defer func() { <-c.expiring }()
	default:
		return entries
	}
	for _, e := range entries {
		// ENOENT does not prove that the entry is gone. Some kernels return it for a cached absent
		// entry, and for one whose reply they are just storing.
		if now := c.caches.now(); now < e.Expires(now) && notify(entryKey{e.Dir, e.Name}) != nil {
			failed = append(failed, e)
		}
	}
	return failed
}

// entryTimeout returns how long the kernel may cache that a name resolves to inode i, or to nothing
// if i is 0.
func (fs *fileSystem) entryTimeout(r *request, k entryKey, i cfs.Ino) time.Duration {
	if fs.snapshot != nil {
		return snapshotTTL
	}
	if _, ttl := fs.LeasedName(k.dir, k.name); ttl <= 0 || r.standIn != 0 {
		return 0
	}
	// Record the grant before the final check of the lease, so that a recall finds it.
	if !fs.caches.entries.grant(r, k, i != 0) {
		return 0
	}
	leased, ttl := fs.LeasedName(k.dir, k.name)
	if leased != i {
		return 0
	}
	return min(ttl, kernelcache.EntryTTL)
}

// renameEntry runs a rename, and keeps track of the cached entry that the kernel moves with it.
// direct is set if neither parent is a stand-in.
func (fs *fileSystem) renameEntry(r *request, from, to entryKey, exchange, direct bool, rename func() error) error {
	c := &fs.caches.entries
	moves := []entryMove{{from: from, to: to}}
	if exchange {
		moves = append(moves, entryMove{from: to, to: from})
	}
	for i := range moves {
		m := &moves[i]
		m.ino, _ = fs.LeasedName(m.from.dir, m.from.name)
		c.moved(m.from, m.to) // for a recall that arrives before the response
	}
	if err := rename(); err != nil {
		return err
	}
	fs.movedDirs.renamed(moves, direct)
	for _, m := range moves {
		if !direct {
			c.waitOut(fs.stop, c.get(m.from)) // No notification reaches an entry below a stand-in.
			continue
		}
		// Without a lease no recall will come. This request has the directory's lock, so the entry can
		// only be waited out.
		if c.moved(m.from, m.to) && !fs.leaseEntry(r, m.to, m.ino) {
			c.forgetEntry(m.to)
		}
	}
	if !exchange && from != to {
		c.removed(r, from)
	}
	return nil
}

// leaseEntry reports whether the client has, or can get, a lease under which a name resolves to i.
func (fs *fileSystem) leaseEntry(r *request, k entryKey, i cfs.Ino) bool {
	leased, ttl := fs.LeasedName(k.dir, k.name)
	if ttl <= 0 {
		if _, err := fs.namespace.Lookup(r, k.dir, k.name); err != nil {
			return false
		}
		leased, ttl = fs.LeasedName(k.dir, k.name)
	}
	return ttl > 0 && i != 0 && leased == i
}
