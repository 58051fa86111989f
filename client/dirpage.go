package client

import (
	"cmp"
	"context"
	"slices"

	"github.com/claudefs/claudefs/cfs"
)

// dirPage is the number of entries that a listing fetches at a time.
const dirPage = 1024

// dirOrder is an order in which programs visit the entries of a directory.
type dirOrder uint8

const (
	byCookie dirOrder = iota // as readdir(3) returns them
	byName                   // shells, rsync, Go and Python sort by name
	byInode                  // GNU rm, du, find and cp sort by inode number; the leader cannot

	dirOrders = iota
)

// dirPos is a position in a listing. Positions of one order compare by key and then by name.
type dirPos struct {
	order dirOrder
	key   uint64 // the cookie or the inode number; 0 in name order
	name  string
}

// posOf returns the position of an entry.
func posOf(order dirOrder, name string, i cfs.Ino) dirPos {
	p := dirPos{order: order, name: name}
	switch order {
	case byCookie:
		p.key = cfs.Cookie(name)
	case byInode:
		p.key = uint64(i)
	}
	return p
}

func (p dirPos) compare(q dirPos) int {
	if p.key != q.key {
		return cmp.Compare(p.key, q.key)
	}
	return cmp.Compare(p.name, q.name)
}

// isStart reports whether p precedes every entry.
func (p dirPos) isStart() bool { return p.name == "" && p.key <= cfs.MinCookie }

// sortEntries sorts entries in place.
func sortEntries(entries []cfs.Dirent, order dirOrder) {
	if order != byCookie {
		slices.SortFunc(entries, func(a, b cfs.Dirent) int {
			return posOf(order, a.Name, a.Ino).compare(posOf(order, b.Name, b.Ino))
		})
		return
	}
	type hashed struct {
		cookie uint64
		entry  cfs.Dirent
	}
	all := make([]hashed, len(entries))
	for i, e := range entries {
		all[i] = hashed{cfs.Cookie(e.Name), e}
	}
	slices.SortFunc(all, func(a, b hashed) int {
		return dirPos{key: a.cookie, name: a.entry.Name}.compare(dirPos{key: b.cookie, name: b.entry.Name})
	})
	for i := range all {
		entries[i] = all[i].entry
	}
}

// entriesAfter returns the entries, sorted in the order of p, that follow p.
func entriesAfter(entries []cfs.Dirent, p dirPos) []cfs.Dirent {
	at, found := slices.BinarySearchFunc(entries, p, func(e cfs.Dirent, p dirPos) int {
		return posOf(p.order, e.Name, e.Ino).compare(p)
	})
	if found {
		at++
	}
	return entries[at:]
}

// page is a run of consecutive entries of a directory.
type page struct {
	after   dirPos // the entries follow this position, in its order
	entries []cfs.Dirent
	more    bool
	parent  cfs.Ino
	gen     uint64 // of the directory
	grant   grant
}

// end returns the position of the last entry.
func (p *page) end() dirPos {
	if len(p.entries) == 0 {
		return p.after
	}
	last := &p.entries[len(p.entries)-1]
	return posOf(p.after.order, last.Name, last.Ino)
}

// isWhole reports whether the page is the entire directory.
func (p *page) isWhole() bool { return p.after.isStart() && !p.more }

// attrMode says which attributes are fetched with a page.
type attrMode uint8

const (
	noAttrs attrMode = iota
	// freeAttrs leaves out inodes on which another client has an exclusive lease.
	freeAttrs
	// recallAttrs recalls those leases first, unless the inodes are open.
	recallAttrs
)

// pageQuery returns the query for the entries that follow a position in cookie or name order.
func pageQuery(dir cfs.Ino, after dirPos, limit int, mode attrMode) *cfs.Query {
	return &cfs.Query{Kind: cfs.QueryReadDir, Dir: dir, ByCookie: after.order == byCookie, Off: after.key, Name: after.name,
		Limit: uint32(limit), WithAttrs: mode != noAttrs, RecallIdle: mode == recallAttrs}
}

// fetchPage sends a listing query and caches the result. The page is in name order if the leader
// has no cookie index of the directory.
func (c *Client) fetchPage(ctx context.Context, q *cfs.Query) (*page, error) {
	if q.Dir.IsSnapshotsDir() {
		q.ExportRoot = cfs.RootIno
	}
	a, g, err := c.askLeased(ctx, q)
	if err != nil {
		return nil, err
	}
	p := &page{after: dirPos{order: byName, name: q.Name}, entries: a.Entries, more: a.More && len(a.Entries) > 0,
		parent: a.Dir.Ino, gen: a.Attr.Gen, grant: g}
	if a.ByCookie {
		p.after.order, p.after.key = byCookie, q.Off
	}
	for i := range p.entries {
		if e := &p.entries[i]; e.Attr != nil {
			c.cache.putAttr(e.Attr, g)
			if e.NoXattrs {
				c.cache.putNoXattrs(e.Attr)
			}
			e.Attr = nil // Readers get them from the cache, while the lease lasts.
		}
	}
	c.keepAhead(a, g)
	c.cache.addPage(q.Dir, p, len(q.Names) == 0, c.leases.state.Load().era, c.owns(q.Dir))
	return p, nil
}

// cachedPage returns the entire directory if the cache has it, and it has at most limit entries.
func (c *Client) cachedPage(dir cfs.Ino, order dirOrder, limit int) (*page, bool) {
	st := c.leases.state.Load()
	owned := c.owns(dir)
	p, sorted := c.cache.entries(dir, st.era, owned, limit)
	until := st.until
	if owned {
		until = st.alive
	}
	if p == nil || c.leases.boot() >= until || owned && !c.owns(dir) {
		return nil, false
	}
	if p.after.order = order; order != byCookie || !sorted {
		sortEntries(p.entries, order)
	}
	if order == byCookie {
		c.cache.rememberOrder(dir, p.entries)
	}
	return p, true
}

// readPage returns the entries that follow a position in cookie or name order.
func (c *Client) readPage(ctx context.Context, dir cfs.Ino, after dirPos, mode attrMode) (*page, error) {
	// A gateway resumes with a new stream for each request, and must not sort a large directory for
	// each.
	limit := maxLearned
	if after.isStart() {
		limit = maxMade
	}
	p, ok := c.cachedPage(dir, after.order, limit)
	if !ok {
		q := pageQuery(dir, after, dirPage, mode)
		if after.isStart() {
			q.OpenListed = c.openAhead.withListing()
		}
		var err error
		if p, err = c.fetchPage(ctx, q); err != nil {
			return nil, err
		}
	}
	if p.after.order != after.order {
		return c.sortPages(ctx, dir, after, p)
	}
	p.after, p.entries = after, entriesAfter(p.entries, after)
	return p, nil
}

// sortPages lists a directory in cookie order without the leader's index: below feature level 4,
// and while the index is built. It reads the entire directory by name, starting with p if that is
// the first page, and keeps the maxListed entries that follow the position.
func (c *Client) sortPages(ctx context.Context, dir cfs.Ino, after dirPos, p *page) (*page, error) {
	out := &page{after: after, parent: p.parent}
	if !p.after.isStart() {
		p = &page{after: dirPos{order: byName}, more: true}
	}
	for {
		for _, e := range p.entries {
			if posOf(byCookie, e.Name, e.Ino).compare(after) > 0 {
				out.entries = append(out.entries, e)
			}
		}
		if !p.more || len(out.entries) >= 2*maxListed {
			sortEntries(out.entries, byCookie)
			if len(out.entries) > maxListed {
				out.entries, out.more = out.entries[:maxListed], true
			}
		}
		if !p.more {
			return out, nil
		}
		var err error
		if p, err = c.fetchPage(ctx, pageQuery(dir, p.end(), dirPage, noAttrs)); err != nil {
			return nil, err
		}
	}
}

// listPage is readPage for a program's listing, from which the prefetchers predict its next steps.
func (c *Client) listPage(ctx context.Context, dir cfs.Ino, after dirPos, mode attrMode) (*page, error) {
	if after.isStart() {
		c.dirAhead.await(ctx, dir)
	}
	p, err := c.readPage(ctx, dir, after, mode)
	if err != nil {
		return nil, err
	}
	c.openAhead.listed(p)
	c.statAhead.listed(dir, p)
	if after.isStart() {
		c.prefetchDirs(dir, p)
	}
	return p, nil
}

// listedAttr returns the attributes of an entry of p if the entry and its attributes are still
// leased.
func (c *Client) listedAttr(dir cfs.Ino, p *page, e *cfs.Dirent) *cfs.Attr {
	if !c.cache.listCurrent(dir, p.grant, c.leases.state.Load().era) {
		if i, ok := c.cachedName(dir, e.Name); !ok || i != e.Ino {
			return nil
		}
	}
	a, ok := c.cachedAttr(e.Ino)
	if !ok {
		return nil
	}
	return &a
}
