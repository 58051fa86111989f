package metacache

import (
	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/twogen"
)

// An inode's ACLs are cached for as long as its lease lasts. Unlike a Value, they outlast this
// client's own writes and changes of attributes: only a command that names an ACL evicts them. A
// chmod changes three entries of the access ACL, which the caller takes from the current mode.

// maxACLBytes bounds the bytes of ACLs per shard and generation.
const maxACLBytes = 256 << 10

// aclCache is the part of a shard that holds ACLs.
type aclCache struct {
	entries    twogen.Map[cfs.Ino, cachedACLs]
	youngBytes int // an upper bound for the young generation
}

type cachedACLs struct {
	acls cfs.ACLs
	Grant
}

func (c *aclCache) put(i cfs.Ino, e cachedACLs) {
	size := len(e.acls.Access) + len(e.acls.Default)
	if c.youngBytes+size > maxACLBytes || c.entries.RecentLen() >= maxCached {
		c.entries.Rotate()
		c.youngBytes = 0
	}
	c.youngBytes += size
	c.entries.Put(i, e, maxCached)
}

func (c *aclCache) get(i cfs.Ino) (cachedACLs, bool) {
	if e, ok := c.entries.Recent(i); ok {
		return e, true
	}
	// Map.Get would move an old entry to the young generation without counting its bytes.
	e, ok := c.entries.Peek(i)
	if ok {
		c.put(i, e)
	}
	return e, ok
}

// PutACLs caches the ACLs in a response, unless they are unknown or may be stale.
func (c *Cache) PutACLs(i cfs.Ino, acls cfs.ACLs, g Grant) {
	if !acls.Known {
		return
	}
	s, sl := c.attrAt(i)
	s.mu.Lock()
	defer s.mu.Unlock()
	if sl.fresh(g) && sl.returned <= g.Clock {
		s.acls.put(i, cachedACLs{acls, g})
	}
}

// ACLs returns an inode's ACLs if they are leased, and have not changed since a grant was taken.
func (c *Cache) ACLs(i cfs.Ino, since Grant) (cfs.ACLs, bool) {
	s, sl := c.attrAt(i)
	s.mu.Lock()
	defer s.mu.Unlock()
	e, ok := s.acls.get(i)
	return e.acls, ok && sl.covers(e.Grant, since.LeaseGen) && e.Clock <= since.Clock
}

// evictACLs removes the ACLs that an operation may change. The caller has marked the inode as
// changing, so that no response in flight can bring them back.
func (c *Cache) evictACLs(op *cfs.Op) {
	if op.Name != cfs.XattrACLAccess && op.Name != cfs.XattrACLDefault {
		return
	}
	s, _ := c.attrAt(op.Ino)
	s.mu.Lock()
	defer s.mu.Unlock()
	s.acls.entries.Delete(op.Ino)
}
