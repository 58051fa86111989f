package metacache

import "github.com/claudefs/claudefs/cfs"

// Limits of listings.
const (
	MaxListed    = 128 << 10 // names in a fetched listing
	MaxGrown     = 512 << 10 // names in a listing that this client adds to
	maxListings  = 64        // per shard
	maxListedAll = 512 << 10 // names in all, at about 110 bytes each; twice that with additions
)

// listing holds the entries of a directory, under the lease of its list or under its exclusive
// lease.
type listing struct {
	Grant
	parent cfs.Ino
	names  map[string]Entry
	// A partial listing has only the pages that were read, so a name that it lacks may exist. It
	// has every entry up to the position known, and becomes complete when a page from there ends
	// the directory.
	partial bool
	known   Pos
	spilled map[uint32]struct{} // see spill.go
	// byCookie has the names in cookie order as of the last time that they were sorted.
	byCookie []string
	// changing counts this client's commands in flight. Meanwhile removed names stay as tombstones,
	// so that a late reply cannot restore them.
	changing int
	removed  []string
}

// Entry is the target of a name in a listing. Ino is 0 for a removed name.
type Entry struct {
	Ino  cfs.Ino
	Mode uint32
	gen  uint64 // of the directory, at the change
}

// NewListing records that a new, exclusively leased directory is empty, unless it may have changed
// since a time of the clock.
func (c *Cache) NewListing(dir, parent cfs.Ino, since uint64) {
	s, sl := c.listAt(dir)
	s.mu.Lock()
	defer s.mu.Unlock()
	if sl.recalled <= since && sl.changed <= since && sl.changing == 0 {
		c.storeListingLocked(s, dir, &listing{Grant: Grant{Clock: since}, parent: parent, names: map[string]Entry{}})
	}
}

// storeListingLocked replaces the listing of dir with l, if there is room.
func (c *Cache) storeListingLocked(s *shard, dir cfs.Ino, l *listing) {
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
	c.account(l, 1)
}

// AddPage adds a page to the listing of dir, unless the directory has changed since it was
// requested. consecutive is false if the page has only selected entries. A listing that
// would exceed MaxListed spills, or else starts over.
func (c *Cache) AddPage(dir cfs.Ino, p *Page, consecutive bool, leaseGen uint64, exclusive bool) {
	s, sl := c.listAt(dir)
	s.mu.Lock()
	defer s.mu.Unlock()
	_, slot := c.at(HashIno(dir))
	moved := s.attrSlots[slot].recalled > p.Grant.Clock // The page may have the old parent.
	if p.Grant.LeaseGen != leaseGen || !sl.fresh(p.Grant) || moved {
		return
	}
	l := s.listings[dir]
	valid := l != nil && (exclusive || sl.covers(l.Grant, leaseGen))
	if valid && l.hasAllNames() {
		return
	}
	valid = valid && (len(l.names)+len(p.Entries) <= MaxListed || l.spillLocked(c))
	c.dropListingLocked(s, dir)
	if !valid {
		l = &listing{Grant: p.Grant, names: make(map[string]Entry, len(p.Entries)), partial: true}
	}
	l.parent = p.Parent
	for i := range p.Entries {
		l.names[p.Entries[i].Name] = Entry{Ino: p.Entries[i].Ino, Mode: p.Entries[i].Mode & cfs.ModeType, gen: p.Gen}
	}
	if l.partial && consecutive && (p.After.IsStart() || p.After == l.known) {
		l.known, l.partial = p.End(), p.More
	}
	c.storeListingLocked(s, dir, l)
}

// AddLookup adds the result of a lookup, which is zero for an absent name, to an incomplete listing
// under an exclusive lease. A change of that name can then be queued.
func (c *Cache) AddLookup(dir cfs.Ino, name string, a *cfs.Attr, g Grant) {
	s, sl := c.listAt(dir)
	s.mu.Lock()
	defer s.mu.Unlock()
	l := s.listings[dir]
	if l == nil || l.LeaseGen != 0 || l.hasAllNames() || !sl.fresh(g) || a.Ino.IsSnapshot() {
		return
	}
	if len(l.removed) >= maxTombstones {
		l.pruneLocked(c)
	}
	if len(l.names) < MaxGrown && c.names.Load() < 2*maxListedAll {
		l.setLocked(c, name, Entry{Ino: a.Ino, Mode: a.Mode & cfs.ModeType})
	}
}

// evictLocked makes room for a listing. Those under an exclusive lease go last, and only if there
// are too many listings, because write-behind depends on them.
func (c *Cache) evictLocked(s *shard, full func() bool) {
	for _, exclusive := range [2]bool{false, true} {
		for victim, l := range s.listings {
			crowded := len(s.listings) >= maxListings
			if !crowded && (exclusive || !full()) {
				return
			}
			if exclusive || l.LeaseGen != 0 {
				c.dropListingLocked(s, victim)
			}
		}
	}
}

// AdoptListing puts the listing of a directory under its new exclusive lease. If its read lease is
// not valid in leaseGen, an empty partial listing replaces it.
func (c *Cache) AdoptListing(dir cfs.Ino, leaseGen uint64) {
	s, sl := c.listAt(dir)
	s.mu.Lock()
	defer s.mu.Unlock()
	if l := s.listings[dir]; l != nil && sl.covers(l.Grant, leaseGen) {
		l.LeaseGen = 0
	} else if c.dropListingLocked(s, dir); sl.changing == 0 {
		c.storeListingLocked(s, dir, &listing{names: map[string]Entry{}, partial: true})
	}
}

func (c *Cache) dropListingLocked(s *shard, dir cfs.Ino) {
	if l := s.listings[dir]; l != nil {
		c.account(l, -1)
		delete(s.listings, dir)
	}
}

// EvictListing removes the listing of a directory.
func (c *Cache) EvictListing(dir cfs.Ino) {
	s, _ := c.listAt(dir)
	s.mu.Lock()
	defer s.mu.Unlock()
	c.dropListingLocked(s, dir)
}

// RecallListing invalidates a listing, and pages in flight.
func (c *Cache) RecallListing(dir cfs.Ino) {
	s, sl := c.listAt(dir)
	s.mu.Lock()
	defer s.mu.Unlock()
	sl.recalled = c.seq.Add(1)
	c.dropListingLocked(s, dir)
}

// Listed looks up a name in a listing that is under a read lease or, if exclusive is set, the
// exclusive lease. It returns 0 for a name that is known to be absent.
func (c *Cache) Listed(dir cfs.Ino, name string, leaseGen uint64, exclusive bool) (i cfs.Ino, ok bool) {
	s, sl := c.listAt(dir)
	s.mu.Lock()
	defer s.mu.Unlock()
	l := s.listings[dir]
	if l == nil || !exclusive && !sl.covers(l.Grant, leaseGen) {
		return 0, false
	}
	e, ok := l.find(c, name)
	return e.Ino, ok
}

// ListedUpTo returns the position from which pages would complete a listing under a read lease.
func (c *Cache) ListedUpTo(dir cfs.Ino, leaseGen uint64) Pos {
	s, sl := c.listAt(dir)
	s.mu.Lock()
	defer s.mu.Unlock()
	if l := s.listings[dir]; l != nil && sl.covers(l.Grant, leaseGen) && !l.known.IsStart() {
		return l.known
	}
	return Pos{Order: ByName}
}

// Entries returns a complete listing of at most limit entries, on the same terms. It returns nil if
// there is none. The entries are sorted by cookie if no name has been added since RememberOrder.
func (c *Cache) Entries(dir cfs.Ino, leaseGen uint64, exclusive bool, limit int) (p *Page, sorted bool) {
	s, sl := c.listAt(dir)
	s.mu.Lock()
	defer s.mu.Unlock()
	l := s.listings[dir]
	if l == nil || !l.hasAllNames() || len(l.names) > limit || !exclusive && (!sl.covers(l.Grant, leaseGen) || sl.changing > 0) {
		return nil, false
	}
	p = &Page{Parent: l.parent, Entries: make([]cfs.Dirent, 0, len(l.names))}
	add := func(name string, e Entry) {
		if e.Ino != 0 {
			p.Entries = append(p.Entries, cfs.Dirent{Name: name, Ino: e.Ino, Mode: e.Mode})
		}
	}
	if len(l.byCookie) >= len(l.names) {
		for _, name := range l.byCookie {
			add(name, l.names[name])
		}
		if len(p.Entries) == len(l.names) {
			return p, true
		}
	}
	p.Entries = p.Entries[:0]
	for name, e := range l.names {
		add(name, e)
	}
	return p, false
}

// RememberOrder stores the cookie order of a directory's entries, so that a program that reopens
// the directory while it empties it does not cause a sort each time.
func (c *Cache) RememberOrder(dir cfs.Ino, entries []cfs.Dirent) {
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

// ListingUnchanged reports whether a listing has been neither recalled nor changed since g.
func (c *Cache) ListingUnchanged(dir cfs.Ino, g Grant, leaseGen uint64) bool {
	s, sl := c.listAt(dir)
	s.mu.Lock()
	defer s.mu.Unlock()
	return g.LeaseGen == leaseGen && sl.fresh(g)
}

// setLocked records a change by this client, unless a later one is recorded.
func (l *listing) setLocked(c *Cache, name string, e Entry) {
	old, had := l.names[name]
	if had && old.gen > e.gen {
		return
	}
	if !had {
		c.names.Add(1)
	}
	if e.Ino == 0 {
		l.removed = append(l.removed, name)
	}
	l.names[name] = e
}

// pruneLocked drops the tombstones.
func (l *listing) pruneLocked(c *Cache) {
	for _, name := range l.removed {
		if e, had := l.names[name]; had && e.Ino == 0 {
			delete(l.names, name)
			c.names.Add(-1)
		}
	}
	l.removed = nil
}

// IsEmpty reports whether an exclusively leased directory is known to be empty.
func (c *Cache) IsEmpty(dir cfs.Ino) bool {
	s, _ := c.listAt(dir)
	s.mu.Lock()
	defer s.mu.Unlock()
	l := s.listings[dir]
	if l == nil || !l.hasAllNames() {
		return false
	}
	for _, e := range l.names {
		if e.Ino != 0 {
			return false
		}
	}
	return true
}
