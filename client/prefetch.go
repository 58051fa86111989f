package client

import (
	"context"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client/internal/metacache"
	"github.com/claudefs/claudefs/client/internal/prefetch"
)

// prefetch sends the prefetcher's queries and those that follow from them. It waits for the first
// of each round, and sends the others in the background. A failure is left to the program's own
// request.
func (c *Client) prefetch(ctx context.Context, queries []*prefetch.Query) {
	for len(queries) > 0 {
		q := queries[0]
		c.prefetchInBackground(queries[1:])
		r, err := c.sendPrefetch(ctx, q)
		if err != nil {
			c.log.Debug("prefetch failed", "dir", uint64(q.Dir), "err", err)
		}
		queries = c.prefetcher.Answered(q, r, c.leases.Now())
	}
}

func (c *Client) prefetchInBackground(queries []*prefetch.Query) {
	for i := range queries {
		c.wg.Go(func() { c.prefetch(c.ctx, queries[i:i+1]) })
	}
}

func (c *Client) sendPrefetch(ctx context.Context, q *prefetch.Query) (r prefetch.Result, err error) {
	switch q.Kind {
	case prefetch.Attrs:
		r.Page, err = c.fetchAttrs(ctx, q)
	case prefetch.Opens:
		return c.fetchOpens(ctx, q)
	case prefetch.Count:
		var cached bool
		if r.Page, cached = c.local.page(q.Dir, metacache.ByName, maxLoaded); !cached {
			r.Page, err = c.fetchPage(ctx, pageQuery(q.Dir, metacache.Pos{}, dirPage, noAttrs))
		}
	case prefetch.List:
		r.Page, err = c.readPage(ctx, q.Dir, q.After, c.firstPageMode())
		r.Leased = c.inodes.holdsLease(q.Dir) || c.local.hasListing(q.Dir)
	case prefetch.Acquire:
		r.Acquired, err = c.acquireDirs(ctx, q.Dirs)
	}
	return r, err
}

// fetchAttrs also caches which of the query's names are absent. The cache keeps those only under
// the directory's exclusive lease. That spares the holder of a time slice, which has no listing, a
// round trip before each change.
func (c *Client) fetchAttrs(ctx context.Context, q *prefetch.Query) (*metacache.Page, error) {
	query := pageQuery(q.Dir, q.After, q.Limit, recallAttrs)
	query.Names = q.Names
	p, err := c.fetchPage(ctx, query)
	// If there are more entries, an older server has ignored the names.
	if err != nil || p.More || len(p.Entries) >= len(q.Names) {
		return p, err
	}
	exists := make(map[string]bool, len(p.Entries))
	for i := range p.Entries {
		exists[p.Entries[i].Name] = true
	}
	for _, name := range q.Names {
		if !exists[name] {
			c.cache.AddLookup(q.Dir, name, &cfs.Attr{}, p.Grant)
		}
	}
	return p, nil
}

func (c *Client) fetchOpens(ctx context.Context, q *prefetch.Query) (prefetch.Result, error) {
	query := pageQuery(q.Dir, q.After, q.Limit, freeAttrs)
	query.OpenListed = uint32(q.Limit)
	a, g, err := c.askLeased(ctx, query)
	if err != nil {
		return prefetch.Result{}, err
	}
	r := prefetch.Result{Page: c.cachePage(query, a, g, 0), Leased: a.Leased}
	for i := range a.Ahead {
		r.InlineBytes += inlineOf(a.Ahead[i].Extents)
	}
	return r, nil
}

// firstPageMode returns how to fetch the attributes with the start of a listing.
func (c *Client) firstPageMode() attrMode {
	if c.prefetcher.ListingsRecall(c.leases.Now()) {
		return recallAttrs
	}
	return freeAttrs
}

// prefetchAfterLookup reports a lookup that the leader has answered. a is nil if the name is
// absent.
func (c *Client) prefetchAfterLookup(ctx context.Context, dir cfs.Ino, name string, a *cfs.Attr) {
	now := c.leases.Now()
	c.prefetch(ctx, c.prefetcher.Missed(prefetch.Lookup{
		Dir: dir, Name: name, Attr: a, Leased: c.inodes.holdsLease(dir), Now: now,
		Foreign:  a != nil && a.IsRegular() && a.Owner != 0 && a.Owner != c.Session(),
		MayCache: a != nil && !c.writeBehind.policy.isShared(dir, now),
	}))
}

// prefetchAfterOpen reports an open for reading. The arguments are those of prefetch.Open.
func (c *Client) prefetchAfterOpen(ctx context.Context, i cfs.Ino, inOrder, asked bool) {
	o := prefetch.Open{Ino: i, InOrder: inOrder, Asked: asked}
	if !inOrder {
		a, _ := c.local.attr(i)
		cached, _ := c.cache.Open(i, c.leases.State().LeaseGen)
		o.Size, o.Prefetched = a.Size, cached.Extents != nil
	}
	dir := c.prefetcher.Opened(o)
	if dir != 0 && !c.inodes.holdsLease(dir) && !c.writeBehind.policy.isShared(dir, c.leases.Now()) {
		c.prefetch(ctx, c.prefetcher.OpenMissed(dir, o.Size, c.leases.Now()))
	}
}

// awaitPrefetch waits until done is closed, unless it is nil, or until ctx ends.
func awaitPrefetch(ctx context.Context, done <-chan struct{}) {
	if done == nil {
		return
	}
	select {
	case <-done:
	case <-ctx.Done():
	}
}
