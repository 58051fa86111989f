package fuse

import (
	"sync"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client"
	"github.com/claudefs/claudefs/internal/sysmem"
)

// memoryPerCachedFile bounds the files that a pageCache tracks to about 1 % of the memory.
const memoryPerCachedFile = 8 << 10

// fileVersion identifies a file's content.
type fileVersion struct {
	gen  uint64 // see cfs.Attr.ContentVersion
	mark uint64 // of the lease, or 0; it does not change with this mount's own writes
}

// cachedPages describes the kernel's pages of one file.
type cachedPages struct {
	fileVersion
	stale    bool // they may still be those of another version
	recalled bool // they have outlived a lease
	written  bool // they may hold writes whose commit fails
}

// pageCache tracks which version of each file the kernel's page cache holds, so that an open can
// keep the pages. It is safe for concurrent use.
//
// No process can see the pages of a closed file, so a recall leaves them to the next open. They
// thus survive changes of the access time, and the recall need not wait until they are freed.
type pageCache struct {
	maxPerShard int
	shards      [inoTableShards]pageCacheShard
}

type pageCacheShard struct {
	sync.Mutex
	files   map[cfs.Ino]cachedPages
	handles map[cfs.Ino]int
}

func newPageCache() *pageCache {
	c := &pageCache{maxPerShard: int(sysmem.Total() / memoryPerCachedFile / inoTableShards)}
	for i := range c.shards {
		c.shards[i].files, c.shards[i].handles = map[cfs.Ino]cachedPages{}, map[cfs.Ino]int{}
	}
	return c
}

func (c *pageCache) lock(ino cfs.Ino) *pageCacheShard {
	s := &c.shards[ino%inoTableShards]
	s.Lock()
	return s
}

// countHandle records an open (1) or a release (-1). An open is counted before it calls validate.
func (c *pageCache) countHandle(ino cfs.Ino, by int) {
	s := c.lock(ino)
	defer s.Unlock()
	if s.handles[ino] += by; s.handles[ino] == 0 {
		delete(s.handles, ino)
	}
}

// validate reports whether the pages of a file are those of version now. If not, the
// caller drops them and calls confirm. leased is set if the next change is certain to be recalled.
func (c *pageCache) validate(ino cfs.Ino, now fileVersion, leased bool) bool {
	s := c.lock(ino)
	defer s.Unlock()
	p, known := s.files[ino]
	valid := known && !p.stale && (p.gen == now.gen || now.mark != 0 && p.mark == now.mark)
	if p.recalled {
		valid = valid && leased && p.gen == now.gen && !p.written
	}
	if !known && len(s.files) >= c.maxPerShard {
		for victim := range s.files {
			delete(s.files, victim)
			break
		}
	}
	written := p.written && (valid || s.handles[ino] > 1)
	s.files[ino] = cachedPages{fileVersion: now, stale: !valid, written: written}
	return valid
}

// confirm records that the kernel has no pages left from before a version.
func (c *pageCache) confirm(ino cfs.Ino, v fileVersion) {
	s := c.lock(ino)
	defer s.Unlock()
	if p, known := s.files[ino]; known && p.fileVersion == v {
		p.stale = false
		s.files[ino] = p
	}
}

// noteWrite records that the pages of a file hold a write.
func (c *pageCache) noteWrite(ino cfs.Ino) {
	s := c.lock(ino)
	defer s.Unlock()
	if p, known := s.files[ino]; known && !p.written {
		p.written = true
		s.files[ino] = p
	}
}

// advance records that this mount's committed writes, which the pages already hold, lead from one
// version to another.
func (c *pageCache) advance(ino cfs.Ino, from, to uint64) {
	s := c.lock(ino)
	defer s.Unlock()
	if p, known := s.files[ino]; known && from <= p.gen && p.gen <= to {
		p.gen, p.written = to, p.written && s.handles[ino] > 0
		s.files[ino] = p
	}
}

// deferRecall reports whether a file's pages may stay until its next open validates them.
func (c *pageCache) deferRecall(ino cfs.Ino) bool {
	s := c.lock(ino)
	defer s.Unlock()
	p, known := s.files[ino]
	if !known || s.handles[ino] > 0 {
		return false
	}
	p.recalled = true
	s.files[ino] = p
	return true
}

// invalidate makes the next open drop a file's pages.
func (c *pageCache) invalidate(ino cfs.Ino) {
	s := c.lock(ino)
	defer s.Unlock()
	delete(s.files, ino)
}

// versionOf returns the content version of a file's pages, or 0 if it is unknown.
func (c *pageCache) versionOf(ino cfs.Ino) uint64 {
	s := c.lock(ino)
	defer s.Unlock()
	if p := s.files[ino]; !p.stale {
		return p.gen
	}
	return 0
}

// invalidateAll is invalidate for every file.
func (c *pageCache) invalidateAll() {
	for i := range c.shards {
		s := c.lock(cfs.Ino(i))
		clear(s.files)
		s.Unlock()
	}
}

// closedFiles returns up to limit closed files whose pages hold exactly one committed version.
func (c *pageCache) closedFiles(limit int) (files []client.CachedContent) {
	for i := range c.shards {
		s := c.lock(cfs.Ino(i))
		for ino, p := range s.files {
			if len(files) == limit {
				break
			}
			if !p.stale && !p.written && s.handles[ino] == 0 {
				files = append(files, client.CachedContent{Ino: ino, Version: p.gen})
			}
		}
		s.Unlock()
	}
	return files
}
