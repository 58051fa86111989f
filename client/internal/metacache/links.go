package metacache

import (
	"maps"

	"github.com/claudefs/claudefs/cfs"
)

// LastLinks returns a name that each of the inodes, and each directory above them, had when it was
// cached, whether or not that is still leased. It scans the cache once for each level of the paths.
func (c *Cache) LastLinks(inos []cfs.Ino, maxDepth int) map[cfs.Ino]cfs.Link {
	links, wanted := map[cfs.Ino]cfs.Link{}, map[cfs.Ino]bool{}
	for _, i := range inos {
		wanted[i] = true
	}
	for ; len(wanted) > 0 && maxDepth > 0; maxDepth-- {
		found := c.findLinks(wanted)
		maps.Copy(links, found)
		clear(wanted)
		for _, l := range found {
			if _, known := links[l.Dir]; !known && l.Dir != cfs.RootIno {
				wanted[l.Dir] = true
			}
		}
	}
	return links
}

// findLinks prefers the entries of listings, which include the queued changes.
func (c *Cache) findLinks(wanted map[cfs.Ino]bool) map[cfs.Ino]cfs.Link {
	listed, named := map[cfs.Ino]cfs.Link{}, map[cfs.Ino]cfs.Link{}
	add := func(to map[cfs.Ino]cfs.Link, i, dir cfs.Ino, name string) {
		if !wanted[i] {
			return
		}
		if old, ok := to[i]; !ok || dir < old.Dir || dir == old.Dir && name < old.Name {
			to[i] = cfs.Link{Dir: dir, Name: name}
		}
	}
	for n := range c.shards {
		s := &c.shards[n]
		s.mu.Lock()
		for dir, l := range s.listings {
			for name, e := range l.names {
				add(listed, e.Ino, dir, name)
			}
		}
		for k, v := range s.names.All {
			add(named, v.ino, k.dir, k.name)
		}
		s.mu.Unlock()
	}
	maps.Copy(named, listed)
	return named
}
