package metacache

import (
	"sync/atomic"

	"github.com/claudefs/claudefs/cfs"
)

// Clock returns the number of invalidations and changes so far.
func (c *Cache) Clock() uint64 { return c.seq.Load() }

// EvictAttr removes an inode's attributes.
func (c *Cache) EvictAttr(i cfs.Ino) {
	s, _ := c.attrAt(i)
	s.mu.Lock()
	defer s.mu.Unlock()
	s.attrs.Delete(i)
}

// EvictName removes a name.
func (c *Cache) EvictName(dir cfs.Ino, name string) {
	s, _ := c.nameAt(dir, name)
	s.mu.Lock()
	defer s.mu.Unlock()
	s.names.Delete(nameKey{dir, name})
}

// RecallAttr invalidates an inode's attributes and values, and responses in flight.
func (c *Cache) RecallAttr(i cfs.Ino) {
	s, sl := c.attrAt(i)
	s.mu.Lock()
	defer s.mu.Unlock()
	sl.recalled = c.seq.Add(1)
	s.attrs.Delete(i)
}

// RecallExclusive invalidates an inode and its listing, and a grant of its exclusive lease that is
// in flight.
func (c *Cache) RecallExclusive(i cfs.Ino) {
	c.RecallAttr(i)
	c.RecallListing(i)
	s, sl := c.attrAt(i)
	s.mu.Lock()
	defer s.mu.Unlock()
	sl.revoked = c.seq.Add(1)
}

// RevokeGrants invalidates all grants of exclusive leases that are in flight.
func (c *Cache) RevokeGrants() { c.allRevoked.Store(c.seq.Add(1)) }

// RecallName invalidates a name, and responses in flight.
func (c *Cache) RecallName(dir cfs.Ino, name string) {
	s, sl := c.nameAt(dir, name)
	s.mu.Lock()
	defer s.mu.Unlock()
	sl.recalled = c.seq.Add(1)
	s.names.Delete(nameKey{dir, name})
}

// RecallNames invalidates the separately cached names of a directory, and lookups in flight.
func (c *Cache) RecallNames(dir cfs.Ino) { c.acquiredAt(dir).Store(c.seq.Add(1)) }

func (c *Cache) acquiredAt(dir cfs.Ino) *atomic.Uint64 {
	return &c.acquired[HashIno(dir)>>54%acquiredSlots]
}

// NoteLeaseReturned records the end of an inode's exclusive lease.
func (c *Cache) NoteLeaseReturned(i cfs.Ino) {
	s, sl := c.attrAt(i)
	s.mu.Lock()
	defer s.mu.Unlock()
	sl.returned = c.seq.Add(1)
	s.acls.entries.Delete(i) // That lease may have been the only one, so no recall would follow.
}

// RecalledSince reports whether an inode has been recalled since g.
func (c *Cache) RecalledSince(i cfs.Ino, g Grant) bool {
	s, sl := c.attrAt(i)
	s.mu.Lock()
	defer s.mu.Unlock()
	return sl.recalled > g.Clock
}

// RevokedSince reports whether the exclusive lease of an inode has been recalled since g. Unless
// isNew is set, its return counts too.
func (c *Cache) RevokedSince(i cfs.Ino, g Grant, isNew bool) bool {
	s, sl := c.attrAt(i)
	s.mu.Lock()
	defer s.mu.Unlock()
	return max(sl.revoked, c.allRevoked.Load()) > g.Clock || !isNew && sl.returned > g.Clock
}

// NoteEvicted records that an inode is leaving the inode table.
func (c *Cache) NoteEvicted(i cfs.Ino) {
	s, sl := c.attrAt(i)
	s.mu.Lock()
	defer s.mu.Unlock()
	sl.evicted = c.seq.Add(1)
}

// EvictedSince reports whether an inode may have left the inode table since g was taken.
func (c *Cache) EvictedSince(i cfs.Ino, g Grant) bool {
	s, sl := c.attrAt(i)
	s.mu.Lock()
	defer s.mu.Unlock()
	return sl.evicted > g.Clock
}

// OutcomeUnknown reports whether a canceled command may still change an inode.
func (c *Cache) OutcomeUnknown(i cfs.Ino) bool {
	if c.abandoned.Load() == 0 {
		return false
	}
	s, sl := c.attrAt(i)
	s.mu.Lock()
	defer s.mu.Unlock()
	return sl.abandoned > 0
}

// LeaseVersion returns a number that increases whenever a lease of the inode ends.
func (c *Cache) LeaseVersion(i cfs.Ino) uint64 {
	s, sl := c.attrAt(i)
	s.mu.Lock()
	defer s.mu.Unlock()
	return max(sl.recalled, sl.returned) + 1
}

// Commands returns the number of commands that have begun to change an inode or another one in its
// slot, and whether any is in flight.
func (c *Cache) Commands(ino cfs.Ino) (begun uint64, busy bool) {
	s, sl := c.attrAt(ino)
	s.mu.Lock()
	defer s.mu.Unlock()
	return sl.begun, sl.changing > 0
}

// DropIdle evicts the attributes and names that have not been used since its last call. It returns
// the number of leases that the remaining entries need.
func (c *Cache) DropIdle() (leases int) {
	dirs := map[cfs.Ino]struct{}{} // The names of a directory share one further lease.
	for i := range c.shards {
		s := &c.shards[i]
		s.mu.Lock()
		s.attrs.DropIdle()
		s.names.DropIdle()
		for range s.attrs.All {
			leases++
		}
		for k := range s.names.All {
			leases++
			dirs[k.dir] = struct{}{}
		}
		leases += len(s.listings)
		s.mu.Unlock()
	}
	return leases + len(dirs)
}
