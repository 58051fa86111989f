package metacache

import "github.com/claudefs/claudefs/cfs"

const (
	// maxOpenedBytes bounds the prefetched extents per shard and generation.
	maxOpenedBytes = 512 << 10
	// extentBytes is about the size of an extent without inline data.
	extentBytes = 100
)

// Open records that the leader counts an inode as open here, so that an open needs no request. It
// ends with the inode's lease.
type Open struct {
	Gen uint64
	// Extents has all extents of a prefetched file, until its first read.
	Extents []cfs.Extent
	Grant
}

// ExtentsSize returns about how much memory extents take.
func ExtentsSize(rows []cfs.Extent) (size int) {
	for i := range rows {
		size += extentBytes + len(rows[i].Inline)
	}
	return size
}

// PutOpen caches the response to an open or a prefetch.
func (c *Cache) PutOpen(i cfs.Ino, o Open) {
	s, sl := c.attrAt(i)
	s.mu.Lock()
	defer s.mu.Unlock()
	if o.LeaseGen != 0 && sl.recalled <= o.Clock {
		s.putOpenedLocked(i, o)
	}
}

func (s *shard) putOpenedLocked(i cfs.Ino, o Open) {
	was, _ := s.opened.Recent(i)
	size := ExtentsSize(o.Extents)
	if s.openedBytes += size - ExtentsSize(was.Extents); s.openedBytes > maxOpenedBytes || s.opened.RecentLen() >= maxCached {
		s.opened.Rotate()
		s.openedBytes = size
	}
	s.opened.Put(i, o, maxCached)
}

// Open returns the open state of an inode if it is leased.
func (c *Cache) Open(i cfs.Ino, leaseGen uint64) (Open, bool) {
	s, sl := c.attrAt(i)
	s.mu.Lock()
	defer s.mu.Unlock()
	o, ok := s.opened.Recent(i)
	if !ok {
		if o, ok = s.opened.Peek(i); ok {
			s.putOpenedLocked(i, o)
		}
	}
	return o, ok && sl.covers(o.Grant, leaseGen)
}

// PutKept records that the leader counts an inode as kept by this session (see cfs.Ino.Kept). Like
// an Open, that ends with the inode's lease.
func (c *Cache) PutKept(i cfs.Ino, g Grant) {
	s, sl := c.attrAt(i)
	s.mu.Lock()
	defer s.mu.Unlock()
	if sl.covers(g, g.LeaseGen) {
		s.kept.Put(i, g, maxCached)
	}
}

// Kept reports whether the record of PutKept is still leased.
func (c *Cache) Kept(i cfs.Ino, leaseGen uint64) bool {
	s, sl := c.attrAt(i)
	s.mu.Lock()
	defer s.mu.Unlock()
	g, ok := s.kept.Get(i, maxCached)
	return ok && sl.covers(g, leaseGen)
}
