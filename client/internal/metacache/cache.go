package metacache

import (
	"hash/maphash"
	"sync"
	"sync/atomic"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/twogen"
)

// Limits of the cache. Entry counts are per shard and generation.
const (
	cacheShards   = 64
	shardSlots    = 64
	acquiredSlots = 1024
	maxCached     = 64 << 10 / cacheShards // attributes, and names
	maxValues     = 64                     // symlink targets and extended attributes
	// maxValueBytes bounds the bytes of a value that is kept.
	maxValueBytes = 1 << 10
)

// Cache is safe for concurrent use.
type Cache struct {
	seq        atomic.Uint64 // the clock
	unresolved atomic.Int64  // changes whose inodes are unknown
	seed       maphash.Seed
	names      atomic.Int64 // in listings
	spilled    atomic.Int64 // hashes in listings
	// abandoned counts the canceled commands that may still take effect.
	abandoned atomic.Int64
	// allRevoked is the clock of the last RevokeGrants.
	allRevoked atomic.Uint64
	// acquired is the clock of the last RecallNames, by hash of the directory.
	acquired [acquiredSlots]atomic.Uint64
	shards   [cacheShards]shard
}

type shard struct {
	mu     sync.Mutex
	attrs  twogen.Map[cfs.Ino, cachedAttr]
	names  twogen.Map[nameKey, cachedName]
	values twogen.Map[ValueKey, Value]
	opened twogen.Map[cfs.Ino, Open]
	kept   twogen.Map[cfs.Ino, Grant]
	acls   aclCache
	// the generation at which an inode had no extended attributes
	noXattrs  twogen.Map[cfs.Ino, uint64]
	listings  map[cfs.Ino]*listing
	attrSlots [shardSlots]slot
	nameSlots [shardSlots]slot
	listSlots [shardSlots]slot

	openedBytes int // of files, in the young generation of opened
}

// slot is the history of the keys that hash to it. Times are values of the clock.
type slot struct {
	recalled  uint64 // by the leader
	changed   uint64 // by a completed command of this client
	begun     uint64 // commands that have changed attributes, including those in flight
	changing  int    // commands in flight
	abandoned int    // those of them that were canceled
	revoked   uint64 // when an exclusive lease was last recalled
	returned  uint64 // when an exclusive lease last ended
	evicted   uint64 // when an inode last left the inode table
}

// Grant is the lease generation and the cache's clock at the time that a request was sent.
type Grant struct{ LeaseGen, Clock uint64 }

// covers reports whether g is of the current generation and has not been recalled.
func (s *slot) covers(g Grant, leaseGen uint64) bool {
	return g.LeaseGen == leaseGen && leaseGen != 0 && s.recalled <= g.Clock
}

// fresh reports whether no recall and no change of this client has come after g.
func (s *slot) fresh(g Grant) bool {
	return g.LeaseGen != 0 && s.recalled <= g.Clock && s.changed <= g.Clock && s.changing == 0
}

type nameKey struct {
	dir  cfs.Ino
	name string
}

type cachedAttr struct {
	attr cfs.Attr
	Grant
}

type cachedName struct {
	ino    cfs.Ino // 0: there is no such name
	dirGen uint64
	Grant
}

// ValueKey names a link target, an extended attribute or their list, by the query that fetches it.
type ValueKey struct {
	Ino  cfs.Ino
	Kind cfs.QueryKind
	Name string
}

// Value is the response for a ValueKey.
type Value struct {
	Kind  cfs.Kind // KindOK, or NoAttr
	Bytes []byte
	Names []string
	Grant
}

// New returns an empty cache.
func New() *Cache { return &Cache{seed: maphash.MakeSeed()} }

// HashIno spreads inode numbers, which are sequential, over the high bits.
func HashIno(i cfs.Ino) uint64 { return uint64(i) * 0x9e3779b97f4a7c15 }

func (c *Cache) at(h uint64) (*shard, int) {
	return &c.shards[h>>58%cacheShards], int(h >> 52 % shardSlots)
}

func (c *Cache) attrAt(i cfs.Ino) (*shard, *slot) {
	s, n := c.at(HashIno(i))
	return s, &s.attrSlots[n]
}

func (c *Cache) listAt(dir cfs.Ino) (*shard, *slot) {
	s, n := c.at(HashIno(dir))
	return s, &s.listSlots[n]
}

func (c *Cache) nameAt(dir cfs.Ino, name string) (*shard, *slot) {
	s, n := c.at(maphash.String(c.seed, name) ^ HashIno(dir))
	return s, &s.nameSlots[n]
}

// Attr returns an inode's attributes if they are leased.
func (c *Cache) Attr(i cfs.Ino, leaseGen uint64) (cfs.Attr, bool) {
	s, sl := c.attrAt(i)
	s.mu.Lock()
	defer s.mu.Unlock()
	a, ok := s.attrs.Get(i, maxCached)
	return a.attr, ok && sl.changing == 0 && sl.covers(a.Grant, leaseGen) && c.unresolved.Load() == 0
}

// PutAttr caches the attributes in a response, unless they may be stale.
func (c *Cache) PutAttr(a *cfs.Attr, g Grant) {
	s, sl := c.attrAt(a.Ino)
	s.mu.Lock()
	defer s.mu.Unlock()
	if a.Ino == 0 || !sl.fresh(g) || c.unresolved.Load() != 0 {
		return
	}
	if old, ok := s.attrs.Get(a.Ino, maxCached); ok && old.attr.Gen > a.Gen {
		return
	}
	s.attrs.Put(a.Ino, cachedAttr{*a, g}, maxCached)
}

// Name returns the inode that a name resolves to, or 0 if it is known to be absent. changing
// reports that a command of this client is changing it.
func (c *Cache) Name(dir cfs.Ino, name string, leaseGen uint64) (i cfs.Ino, ok, changing bool) {
	s, sl := c.nameAt(dir, name)
	s.mu.Lock()
	defer s.mu.Unlock()
	n, ok := s.names.Get(nameKey{dir, name}, maxCached)
	changing = sl.changing != 0
	return n.ino, ok && !changing && sl.covers(n.Grant, leaseGen) && c.acquiredAt(dir).Load() <= n.Clock, changing
}

// PutName caches the result of a lookup at generation dirGen of the directory.
func (c *Cache) PutName(dir cfs.Ino, name string, i cfs.Ino, dirGen uint64, g Grant) {
	s, sl := c.nameAt(dir, name)
	s.mu.Lock()
	defer s.mu.Unlock()
	if !sl.fresh(g) {
		return
	}
	k := nameKey{dir, name}
	if old, ok := s.names.Get(k, maxCached); ok && old.dirGen > dirGen {
		return
	}
	s.names.Put(k, cachedName{i, dirGen, g}, maxCached)
}

// Value returns a value if its inode is leased.
func (c *Cache) Value(k ValueKey, leaseGen uint64) (Value, bool) {
	s, sl := c.attrAt(k.Ino)
	s.mu.Lock()
	defer s.mu.Unlock()
	v, ok := s.values.Get(k, maxValues)
	return v, ok && sl.fresh(v.Grant) && v.LeaseGen == leaseGen && c.unresolved.Load() == 0
}

// PutValue caches a small value, unless it may be stale.
func (c *Cache) PutValue(k ValueKey, v Value) {
	size := len(v.Bytes)
	for _, n := range v.Names {
		size += len(n)
	}
	s, sl := c.attrAt(k.Ino)
	s.mu.Lock()
	defer s.mu.Unlock()
	if size <= maxValueBytes && sl.fresh(v.Grant) && c.unresolved.Load() == 0 {
		s.values.Put(k, v, maxValues)
	}
}

// PutNoXattrs records that an inode with these attributes has no extended attributes.
func (c *Cache) PutNoXattrs(a *cfs.Attr) {
	s, _ := c.attrAt(a.Ino)
	s.mu.Lock()
	defer s.mu.Unlock()
	s.noXattrs.Put(a.Ino, a.Gen, maxCached)
}

// HasNoXattrs reports whether an inode with these attributes is known to have no extended
// attributes.
func (c *Cache) HasNoXattrs(a *cfs.Attr) bool {
	s, _ := c.attrAt(a.Ino)
	s.mu.Lock()
	defer s.mu.Unlock()
	gen, ok := s.noXattrs.Get(a.Ino, maxCached)
	return ok && gen == a.Gen
}

// If returns g if leased is true, and otherwise a grant without a lease.
func (g Grant) If(leased bool) Grant {
	if !leased {
		g.LeaseGen = 0
	}
	return g
}
