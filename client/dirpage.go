package client

import (
	"context"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client/internal/metacache"
	"github.com/claudefs/claudefs/client/internal/prefetch"
)

// dirPage is the number of entries that a listing fetches at a time.
const dirPage = prefetch.PageEntries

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
func pageQuery(dir cfs.Ino, after metacache.Pos, limit int, mode attrMode) *cfs.Query {
	return &cfs.Query{Kind: cfs.QueryReadDir, Dir: dir, ByCookie: after.Order == metacache.ByCookie, Off: after.Key, Name: after.Name,
		Limit: uint32(limit), WithAttrs: mode != noAttrs, RecallIdle: mode == recallAttrs}
}

// fetchPage sends a listing query and caches the result. The page is in name order if the leader
// has no cookie index of the directory.
func (c *Client) fetchPage(ctx context.Context, q *cfs.Query) (*metacache.Page, error) {
	if q.Dir.IsSnapshotsDir() {
		q.ExportRoot = cfs.RootIno
	}
	a, g, err := c.askLeased(ctx, q)
	if err != nil {
		return nil, err
	}
	return c.cachePage(q, a, g, maxFetchedAhead), nil
}

// cachePage caches the answer to a listing, and prefetches up to dataBytes of its opened files.
func (c *Client) cachePage(q *cfs.Query, a *cfs.Answer, g metacache.Grant, dataBytes uint64) *metacache.Page {
	p := &metacache.Page{After: metacache.Pos{Order: metacache.ByName, Name: q.Name}, Entries: a.Entries, More: a.More && len(a.Entries) > 0,
		Parent: a.Dir.Ino, Gen: a.Attr.Gen, CtimeNS: a.Attr.CtimeNS, Grant: g}
	if a.ByCookie {
		p.After.Order, p.After.Key = metacache.ByCookie, q.Off
	}
	for i := range p.Entries {
		if e := &p.Entries[i]; e.Attr != nil {
			c.cache.PutAttr(e.Attr, g)
			if e.NoXattrs {
				c.cache.PutNoXattrs(e.Attr)
			}
			e.Attr = nil // Readers get them from the cache, while the lease lasts.
		}
	}
	c.keepAhead(a, g, dataBytes)
	c.cache.AddPage(q.Dir, p, len(q.Names) == 0, c.leases.State().LeaseGen, c.inodes.holdsLease(q.Dir))
	return p
}

// readPage returns the entries that follow a position in cookie or name order.
func (c *Client) readPage(ctx context.Context, dir cfs.Ino, after metacache.Pos, mode attrMode) (*metacache.Page, error) {
	// A gateway resumes with a new stream for each request, and must not sort a large directory for
	// each.
	limit := maxLoaded
	if after.IsStart() {
		limit = metacache.MaxGrown
	}
	p, ok := c.local.page(dir, after.Order, limit)
	if !ok {
		q := pageQuery(dir, after, dirPage, mode)
		if after.IsStart() {
			q.OpenListed = uint32(c.prefetcher.OpensPerListing())
		}
		var err error
		if p, err = c.fetchPage(ctx, q); err != nil {
			return nil, err
		}
	}
	if p.After.Order != after.Order {
		return c.sortPages(ctx, dir, after, p)
	}
	p.After, p.Entries = after, metacache.EntriesAfter(p.Entries, after)
	return p, nil
}

// sortPages lists a directory in cookie order without the leader's index: below feature level 4,
// and while the index is built. It reads the entire directory by name, starting with p if that is
// the first page, and keeps the MaxListed entries that follow the position.
func (c *Client) sortPages(ctx context.Context, dir cfs.Ino, after metacache.Pos, p *metacache.Page) (*metacache.Page, error) {
	out := &metacache.Page{After: after, Parent: p.Parent}
	if !p.After.IsStart() {
		p = &metacache.Page{After: metacache.Pos{Order: metacache.ByName}, More: true}
	}
	for {
		for _, e := range p.Entries {
			if metacache.PosOf(metacache.ByCookie, e.Name, e.Ino).Compare(after) > 0 {
				out.Entries = append(out.Entries, e)
			}
		}
		if !p.More || len(out.Entries) >= 2*metacache.MaxListed {
			metacache.SortEntries(out.Entries, metacache.ByCookie)
			if len(out.Entries) > metacache.MaxListed {
				out.Entries, out.More = out.Entries[:metacache.MaxListed], true
			}
		}
		if !p.More {
			return out, nil
		}
		var err error
		if p, err = c.fetchPage(ctx, pageQuery(dir, p.End(), dirPage, noAttrs)); err != nil {
			return nil, err
		}
	}
}

// listPage is readPage for a program's listing, from which the prefetcher predicts its next steps.
func (c *Client) listPage(ctx context.Context, dir cfs.Ino, after metacache.Pos, mode attrMode) (*metacache.Page, error) {
	if after.IsStart() {
		awaitPrefetch(ctx, c.prefetcher.Listing(dir))
	}
	p, err := c.readPage(ctx, dir, after, mode)
	if err != nil {
		return nil, err
	}
	queries, ready := c.prefetcher.Listed(dir, p, c.leases.Now())
	c.prefetchInBackground(queries)
	awaitPrefetch(ctx, ready)
	return p, nil
}
