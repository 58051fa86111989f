package client

import "github.com/claudefs/claudefs/cfs"

// Bounds of what is known of whole directories.
const (
	maxListed    = 128 << 10 // names of one that is read
	maxMade      = 512 << 10 // names of one in which this client makes some
	maxListings  = 64        // of each shard of the cache
	maxListedAll = 512 << 10 // names of all, of some 110 bytes each; with those that this client makes twice as many
)

// listing holds the entries of a directory, under the lease of its list or under its exclusive lease.
type listing struct {
	grant
	parent cfs.Ino
	names  map[string]listed
	// A partial listing has only the pages that were read, so a name that it lacks may exist. It has
	// every entry up to the position known, and becomes complete when a page from there ends the directory.
	partial bool
	known   dirPos
	// byCookie has the names in cookie order as of the last time that they were sorted.
	byCookie []string
	// Commands of our own that change it and are on their way: while there are any, what has gone is
	// remembered, so that a reply that was overtaken does not bring it back.
	changing int
	gone     []string // names that have, since
}

// listed is what is behind a name; ino 0: nothing any more.
type listed struct {
	ino  cfs.Ino
	mode uint32
	gen  uint64 // of the directory, at the change
}

// keepListing keeps all names of dir. Of a directory that is owned, under whatever grant.
func (c *cache) keepListing(dir, parent cfs.Ino, names map[string]listed, g grant) {
	s, sl := c.listAt(dir)
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(names) > maxListed || sl.recalled > g.asked || sl.changed > g.asked || sl.changing > 0 {
		return
	}
	c.storeListingLocked(s, dir, &listing{grant: g, parent: parent, names: names})
}

// storeListingLocked replaces the listing of dir with l, if there is room.
func (c *cache) storeListingLocked(s *cacheShard, dir cfs.Ino, l *listing) {
	if s.listings == nil {
		s.listings = map[cfs.Ino]*listing{}
	}
	c.dropListingLocked(s, dir)
	full := func() bool { return len(l.names) > 0 && c.names.Load()+int64(len(l.names)) > maxListedAll }
	c.evictLocked(s, full)
	if full() { // by other shards
		return
	}
	s.listings[dir] = l
	c.names.Add(int64(len(l.names)))
}

// addPage adds a page to the listing of dir, unless the directory has changed since it was requested.
// consecutive is false if the page has only selected entries. A partial listing that would exceed
// maxListed starts over.
func (c *cache) addPage(dir cfs.Ino, p *page, consecutive bool, era uint64, owned bool) {
	s, sl := c.listAt(dir)
	s.mu.Lock()
	defer s.mu.Unlock()
	_, slot := c.at(mix(dir))
	moved := s.attrSlots[slot].recalled > p.grant.asked // The page may have the old parent.
	if p.grant.era != era || !sl.fresh(p.grant) || moved {
		return
	}
	l := s.listings[dir]
	valid := l != nil && (owned || sl.covers(l.grant, era))
	if valid && !l.partial {
		return
	}
	c.dropListingLocked(s, dir)
	if !valid || len(l.names)+len(p.entries) > maxListed {
		l = &listing{grant: p.grant, parent: p.parent, names: make(map[string]listed, len(p.entries)), partial: true}
	}
	for i := range p.entries {
		l.names[p.entries[i].Name] = listed{ino: p.entries[i].Ino, mode: p.entries[i].Mode & cfs.ModeType, gen: p.gen}
	}
	if consecutive && (p.after.isStart() || p.after == l.known) {
		l.known, l.partial = p.end(), p.more
	}
	c.storeListingLocked(s, dir, l)
}

// evictLocked makes room for one more listing. Those of directories that are owned go last, and only for their number: there each name would
// have to be asked for.
func (c *cache) evictLocked(s *cacheShard, full func() bool) {
	for _, owned := range [2]bool{false, true} {
		for victim, l := range s.listings {
			crowded := len(s.listings) >= maxListings
			if !crowded && (owned || !full()) {
				return
			}
			if owned || l.era != 0 {
				c.dropListingLocked(s, victim)
			}
		}
	}
}

// ownListing puts the listing of a directory under its new exclusive lease. It drops a listing whose
// read lease is not valid in era.
func (c *cache) ownListing(dir cfs.Ino, era uint64) {
	s, sl := c.listAt(dir)
	s.mu.Lock()
	defer s.mu.Unlock()
	if l := s.listings[dir]; l != nil && sl.covers(l.grant, era) {
		l.era = 0
	} else {
		c.dropListingLocked(s, dir)
	}
}

func (c *cache) dropListingLocked(s *cacheShard, dir cfs.Ino) {
	if l := s.listings[dir]; l != nil {
		c.names.Add(-int64(len(l.names)))
		delete(s.listings, dir)
	}
}

// dropListing forgets what is known of a directory as a whole.
func (c *cache) dropListing(dir cfs.Ino) {
	s, _ := c.listAt(dir)
	s.mu.Lock()
	defer s.mu.Unlock()
	c.dropListingLocked(s, dir)
}

// recallList gives the lease of a directory's names back.
func (c *cache) recallList(dir cfs.Ino) {
	s, sl := c.listAt(dir)
	s.mu.Lock()
	defer s.mu.Unlock()
	sl.recalled = c.seq.Add(1)
	c.dropListingLocked(s, dir)
}

// listed is the inode that a listing has behind a name (0: none), if there is one
// that is leased in era, or of a directory that is owned.
func (c *cache) listed(dir cfs.Ino, name string, era uint64, owned bool) (i cfs.Ino, ok bool) {
	s, sl := c.listAt(dir)
	s.mu.Lock()
	defer s.mu.Unlock()
	l := s.listings[dir]
	if l == nil || !owned && !sl.covers(l.grant, era) {
		return 0, false
	}
	e, has := l.names[name]
	return e.ino, has || !l.partial
}

// entries returns a complete listing of at most limit entries, on the same terms. It returns nil if
// there is none. The entries are sorted by cookie if no name has been added since rememberOrder.
func (c *cache) entries(dir cfs.Ino, era uint64, owned bool, limit int) (p *page, sorted bool) {
	s, sl := c.listAt(dir)
	s.mu.Lock()
	defer s.mu.Unlock()
	l := s.listings[dir]
	if l == nil || l.partial || len(l.names) > limit || !owned && (!sl.covers(l.grant, era) || sl.changing > 0) {
		return nil, false
	}
	p = &page{parent: l.parent, entries: make([]cfs.Dirent, 0, len(l.names))}
	add := func(name string, e listed) {
		if e.ino != 0 {
			p.entries = append(p.entries, cfs.Dirent{Name: name, Ino: e.ino, Mode: e.mode})
		}
	}
	if len(l.byCookie) >= len(l.names) {
		for _, name := range l.byCookie {
			add(name, l.names[name])
		}
		if len(p.entries) == len(l.names) {
			return p, true
		}
	}
	p.entries = p.entries[:0]
	for name, e := range l.names {
		add(name, e)
	}
	return p, false
}

// rememberOrder stores the cookie order of a directory's entries, so that a program that reopens the
// directory while it empties it does not cause a sort each time.
func (c *cache) rememberOrder(dir cfs.Ino, entries []cfs.Dirent) {
	names := make([]string, len(entries))
	for i := range entries {
		names[i] = entries[i].Name
	}
	s, _ := c.listAt(dir)
	s.mu.Lock()
	defer s.mu.Unlock()
	if l := s.listings[dir]; l != nil {
		l.byCookie = names
	}
}

// listCurrent reports that nothing of a directory's list has been recalled or changed since g.
func (c *cache) listCurrent(dir cfs.Ino, g grant, era uint64) bool {
	s, sl := c.listAt(dir)
	s.mu.Lock()
	defer s.mu.Unlock()
	return g.era == era && sl.fresh(g)
}

// setLocked notes a change of our own; a later one of the same name stays.
func (l *listing) setLocked(c *cache, name string, e listed) {
	old, had := l.names[name]
	if had && old.gen > e.gen {
		return
	}
	if !had {
		c.names.Add(1)
	}
	if e.ino == 0 {
		l.gone = append(l.gone, name)
	}
	l.names[name] = e
}

// pruneLocked forgets what has gone.
func (l *listing) pruneLocked(c *cache) {
	for _, name := range l.gone {
		if e, had := l.names[name]; had && e.ino == 0 {
			delete(l.names, name)
			c.names.Add(-1)
		}
	}
	l.gone = nil
}
