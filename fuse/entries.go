package fuse

import (
	"sync"
	"sync/atomic"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client"
)

const (
	// replyDelay is the time allowed for a reply to reach the kernel's cache: the calling thread has
	// to be scheduled, and the kernel rounds timeouts up to a tick.
	replyDelay = 50 * time.Millisecond
	// entryTTL is how long the kernel may cache a directory entry. An entry that cannot be invalidated
	// expires before the client acknowledges a recall.
	entryTTL = client.ForgetTimeout - 2*replyDelay
	// slowExpiry is how long a recall may wait for entries before their directory counts as contended,
	// and contendedFor how long its entries are not cached then.
	slowExpiry   = 10 * time.Millisecond
	contendedFor = 10 * time.Second
	// maxEntryGrants bounds the entries of each shard and generation. Further ones are not cached.
	maxEntryGrants = 16 << 10
	// maxExpiring bounds the notifications that wait for a directory's lock. Each blocks a thread.
	maxExpiring = 64
)

// entryKey identifies a directory entry, present or absent.
type entryKey struct {
	dir  cfs.Ino
	name string
}

// entryGrant records that the kernel may have cached an entry. The times are entryCache.now values.
type entryGrant struct {
	// settled is when the reply has reached the kernel's cache. The kernel revalidates an entry
	// without the directory's lock, so an earlier notification could be overtaken by the reply.
	settled time.Duration
	expires time.Duration
}

// entryCache tracks the directory entries that the kernel has cached, and invalidates them.
//
// INVAL_ENTRY waits for the directory's lock, whose holder may be waiting for the very recall that
// is being served. So a goroutine sends it, and the recall ends when it returns or when the entry
// has expired, whichever comes first. EXPIRE_ONLY keeps the dentry hashed, so that working
// directories, mounts and overlayfs layers on it stay intact. A kernel without that flag gets no
// notification.
type entryCache struct {
	born time.Time
	// notify sends INVAL_ENTRY with EXPIRE_ONLY. It is nil before Linux 6.2.
	notify    atomic.Pointer[func(entryKey) error]
	expiring  chan struct{}
	contended inoTable // until when the entries of a directory are not cached
	shard     [inoTableShards]entryShard
}

// entryShard holds grants in two generations, each at least as long as a grant lasts.
type entryShard struct {
	mu      sync.Mutex
	gens    [2]map[cfs.Ino]map[string]entryGrant // the current one first
	count   int                                  // in the current generation
	started time.Duration                        // of the current generation
}

func newEntryCache() *entryCache {
	return &entryCache{born: time.Now(), expiring: make(chan struct{}, maxExpiring)}
}

func (c *entryCache) now() time.Duration { return time.Since(c.born) }

func (c *entryCache) lock(dir cfs.Ino) *entryShard {
	s := &c.shard[uint64(dir)%inoTableShards]
	s.mu.Lock()
	if now := c.now(); now-s.started >= entryTTL+replyDelay {
		s.gens[0], s.gens[1], s.count, s.started = nil, s.gens[0], 0, now
	}
	return s
}

func (s *entryShard) get(k entryKey) (entryGrant, bool) {
	if g, ok := s.gens[0][k.dir][k.name]; ok {
		return g, true
	}
	g, ok := s.gens[1][k.dir][k.name]
	return g, ok
}

// extend makes the grant of an entry last at least as long as g.
func (s *entryShard) extend(k entryKey, g entryGrant) {
	old, _ := s.get(k)
	if s.gens[0] == nil {
		s.gens[0] = map[cfs.Ino]map[string]entryGrant{}
	}
	names := s.gens[0][k.dir]
	if names == nil {
		names = map[string]entryGrant{}
		s.gens[0][k.dir] = names
	}
	before := len(names)
	names[k.name] = entryGrant{max(old.settled, g.settled), max(old.expires, g.expires)}
	s.count += len(names) - before
}

// grant records that the kernel is about to cache an entry. It reports whether it may. unlocked is
// set if the kernel may store the reply without the directory's lock.
func (c *entryCache) grant(k entryKey, unlocked bool) bool {
	if until, ok := c.contended.get(k.dir); ok && c.now() < time.Duration(until) {
		return false
	}
	s := c.lock(k.dir)
	defer s.mu.Unlock()
	if s.count >= maxEntryGrants {
		return false
	}
	now := c.now()
	g := entryGrant{expires: now + entryTTL + replyDelay}
	if unlocked {
		g.settled = now + replyDelay
	}
	s.extend(k, g)
	return true
}

// moved extends the grant of from to another name, because a rename keeps the dentry's timeout. It
// reports whether from had a grant.
func (c *entryCache) moved(from, to entryKey) bool {
	s := c.lock(from.dir)
	g, ok := s.get(from)
	s.mu.Unlock()
	if !ok || g.expires <= c.now() {
		return false
	}
	s = c.lock(to.dir)
	defer s.mu.Unlock()
	s.extend(to, g)
	return true
}

// removed shortens the grant of an entry that the kernel drops when it gets the current reply.
func (c *entryCache) removed(k entryKey) {
	s := c.lock(k.dir)
	defer s.mu.Unlock()
	for _, gen := range s.gens {
		if g, ok := gen[k.dir][k.name]; ok {
			g.expires = min(g.expires, c.now()+replyDelay)
			gen[k.dir][k.name] = g
		}
	}
}

// forgetEntry returns when the kernel no longer trusts an entry.
func (c *entryCache) forgetEntry(k entryKey) {
	s := c.lock(k.dir)
	g, ok := s.get(k)
	s.mu.Unlock()
	if ok {
		c.recall(k.dir, map[string]entryGrant{k.name: g})
	}
}

// waitOut returns when an entry has timed out.
func (c *entryCache) waitOut(k entryKey) {
	s := c.lock(k.dir)
	g, _ := s.get(k)
	s.mu.Unlock()
	time.Sleep(g.expires - c.now())
}

// forgetDir returns when the kernel no longer trusts any entry of a directory.
func (c *entryCache) forgetDir(dir cfs.Ino) { c.recall(dir, c.grantsOf(dir)) }

// forgetAll returns when the kernel no longer trusts any entry.
func (c *entryCache) forgetAll() {
	dirs := map[cfs.Ino]struct{}{}
	for i := range c.shard {
		s := c.lock(cfs.Ino(i))
		for _, gen := range s.gens {
			for dir := range gen {
				dirs[dir] = struct{}{}
			}
		}
		s.mu.Unlock()
	}
	grants := map[cfs.Ino]map[string]entryGrant{}
	for dir := range dirs {
		grants[dir] = c.grantsOf(dir)
	}
	c.expire(grants)
}

// hasGrants reports whether the kernel may have cached an entry of a directory.
func (c *entryCache) hasGrants(dir cfs.Ino) bool {
	s := c.lock(dir)
	defer s.mu.Unlock()
	return len(s.gens[0][dir])+len(s.gens[1][dir]) > 0
}

func (c *entryCache) grantsOf(dir cfs.Ino) map[string]entryGrant {
	s := c.lock(dir)
	defer s.mu.Unlock()
	var grants map[string]entryGrant
	now := c.now()
	for _, gen := range [...]int{1, 0} {
		for name, g := range s.gens[gen][dir] {
			if g.expires <= now {
				continue
			}
			if grants == nil {
				grants = map[string]entryGrant{}
			}
			grants[name] = g
		}
	}
	return grants
}

// recall expires entries of a directory for another client. If that client had to wait, the
// directory's entries are not cached for a while, so that its next changes do not.
func (c *entryCache) recall(dir cfs.Ino, grants map[string]entryGrant) {
	if len(grants) == 0 {
		return
	}
	start := c.now()
	c.expire(map[cfs.Ino]map[string]entryGrant{dir: grants})
	if now := c.now(); now-start >= slowExpiry {
		c.contended.swap(dir, uint64(now+contendedFor))
	}
}

// expire returns when each of the entries has been invalidated or has timed out.
func (c *entryCache) expire(grants map[cfs.Ino]map[string]entryGrant) {
	var all entryGrant
	for _, names := range grants {
		for _, g := range names {
			all = entryGrant{max(all.settled, g.settled), max(all.expires, g.expires)}
		}
	}
	if all.expires <= c.now() {
		return
	}
	timer := time.NewTimer(all.expires - c.now())
	defer timer.Stop()
	remaining := make(chan time.Duration, 1)
	if notify := c.notify.Load(); notify != nil {
		go func() {
			time.Sleep(all.settled - c.now())
			remaining <- c.invalidate(*notify, grants, all.expires)
		}()
	}
	select {
	case until := <-remaining:
		time.Sleep(until - c.now())
	case <-timer.C:
	}
}

// invalidate notifies the kernel of each entry that has not expired. It returns when those expire
// that it could not invalidate.
func (c *entryCache) invalidate(notify func(entryKey) error, grants map[cfs.Ino]map[string]entryGrant, last time.Duration) (until time.Duration) {
	select {
	case c.expiring <- struct{}{}:
		defer func() { <-c.expiring }()
	default:
		return last
	}
	for dir, names := range grants {
		for name, g := range names {
			// ENOENT does not prove that the entry is gone. Some kernels return it for a cached absent
			// entry, and for one whose reply they are just storing.
			if k := (entryKey{dir, name}); g.expires > c.now() && notify(k) != nil {
				until = max(until, g.expires)
			}
		}
	}
	return until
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
	if !fs.caches.entries.grant(k, r.op == opLookup && i != 0) {
		return 0
	}
	leased, ttl := fs.LeasedName(k.dir, k.name)
	if leased != i {
		return 0
	}
	return min(ttl, entryTTL)
}

// renameEntry runs a rename, and keeps track of the cached entry that the kernel moves with it.
// direct is set if neither parent is a stand-in.
func (fs *fileSystem) renameEntry(r *request, from, to entryKey, exchange, direct bool, rename func() error) error {
	c := fs.caches.entries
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
			c.waitOut(m.from) // No notification reaches an entry below a stand-in.
			continue
		}
		// Without a lease no recall will come. This request has the directory's lock, so the entry can
		// only be waited out.
		if c.moved(m.from, m.to) && !fs.leaseEntry(r, m.to, m.ino) {
			c.forgetEntry(m.to)
		}
	}
	if !exchange && from != to {
		c.removed(from)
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
