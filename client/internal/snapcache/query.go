package snapcache

import (
	"context"
	"math"
	"slices"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client/internal/ctxsync"
)

// Sender sends a query to the leader. For a refusal it returns both the answer and an error.
type Sender func(context.Context, *cfs.Query) (*cfs.Answer, error)

// Contains reports whether an inode is in the cache's snapshot.
func (c *Cache) Contains(i cfs.Ino) bool {
	return i.IsSnapshot() && i.SnapshotSlot() == c.root.SnapshotSlot()
}

// Covers reports whether Query can answer q, which must be one that takes leases.
func (c *Cache) Covers(q *cfs.Query) bool {
	if q.Kind == cfs.QueryLookup || q.Kind == cfs.QueryReadDir {
		return c.Contains(q.Dir) && q.ExportRoot == 0 && !q.Cred.Enforce
	}
	return c.Contains(q.Ino) && !q.Cred.Enforce
}

// Query answers q like a Sender. The caller must not modify the answer's extents.
func (c *Cache) Query(ctx context.Context, q *cfs.Query) (*cfs.Answer, error) {
	a, missing := c.answer(q)
	if a == nil && missing.Dir != 0 {
		if err := c.grow(ctx, missing); err != nil {
			return nil, err
		}
		a, _ = c.answer(q)
	}
	if a != nil && a.Kind != cfs.KindOK {
		return a, cfs.E("query", a.Kind, nil)
	} else if a != nil {
		return a, nil
	}
	unleased := *q
	unleased.Session, unleased.Epoch, unleased.Open = 0, 0, false
	a, err := c.send(ctx, &unleased)
	if err == nil {
		c.learn(q, a)
	}
	return a, err
}

// answer returns the cached answer. Otherwise it returns the entry whose page would have it, if
// that is known.
func (c *Cache) answer(q *cfs.Query) (a *cfs.Answer, missing cfs.Link) {
	c.mu.Lock()
	defer c.mu.Unlock()
	switch q.Kind {
	case cfs.QueryLookup:
		return c.lookupLocked(q), cfs.Link{Dir: q.Dir, Name: q.Name}
	case cfs.QueryReadDir, cfs.QueryReadlink:
		return nil, missing
	}
	r := c.inodes[q.Ino]
	switch {
	case r == nil:
		missing, _ = c.hints.Peek(q.Ino)
	case q.Kind == cfs.QueryGetAttr, q.Kind == cfs.QueryListXattr && r.noXattrs:
		a = &cfs.Answer{Attr: r.attr}
	case q.Kind == cfs.QueryGetXattr && r.noXattrs && cfs.CheckXattrName(q.Name) == cfs.KindOK:
		a = &cfs.Answer{Kind: cfs.NoAttr, Attr: r.attr}
	case q.Kind == cfs.QueryExtents && r.hasExtents:
		c.noteReadLocked(r)
		a = &cfs.Answer{Attr: r.attr, Extents: r.extents}
		for _, i := range q.Ahead {
			if next := c.inodes[i]; next != nil && next.hasExtents {
				c.noteReadLocked(next)
				a.Ahead = append(a.Ahead, cfs.Opened{Attr: next.attr, Extents: next.extents})
			}
		}
	}
	return a, missing
}

func (c *Cache) lookupLocked(q *cfs.Query) *cfs.Answer {
	d := c.dirs[q.Dir]
	if d == nil {
		return nil
	}
	d.lastUsed = time.Now()
	switch r, known := d.find(q.Name); {
	case r != nil:
		return &cfs.Answer{Dir: d.attr, Attr: r.attr, NoXattrs: r.noXattrs}
	case known:
		return &cfs.Answer{Dir: d.attr, Kind: cfs.NotFound}
	}
	return nil
}

// learn records the answer to a query that has missed.
func (c *Cache) learn(q *cfs.Query, a *cfs.Answer) {
	c.mu.Lock()
	defer c.mu.Unlock()
	switch q.Kind {
	case cfs.QueryLookup:
		c.earnLocked(2 * recordBytes)
	case cfs.QueryReadDir: // A kernel that is given attributes here does not look the names up.
		for i := range a.Entries {
			if e := &a.Entries[i]; e.Attr != nil && e.Attr.IsRegular() {
				c.hints.Put(e.Ino, cfs.Link{Dir: q.Dir, Name: e.Name}, maxHints)
			}
		}
	case cfs.QueryExtents:
		r := c.inodes[q.Ino]
		if r == nil {
			c.earnLocked(int64(min(a.Attr.Size, maxCredit)))
			return
		}
		whole := q.Off == 0 && q.End == math.MaxUint64 && !a.More && !a.Relayed
		if c.noteReadLocked(r); whole && len(a.Extents) <= cfs.MaxAheadExtents && c.bytes < c.limit {
			c.setExtentsLocked(r, a.Extents, true)
		}
	}
}

// grow adds a page to the directory of an entry, if that is still missing and may be fetched. It
// fails only if ctx ends, and leaves other errors to the query for the entry.
func (c *Cache) grow(ctx context.Context, missing cfs.Link) error {
	d := c.directory(missing.Dir)
	if d == nil {
		return nil
	}
	if err := d.loading.Lock(ctx); err != nil {
		return err
	}
	defer d.loading.Unlock()
	q := c.nextPage(d, missing)
	if q == nil {
		return nil
	}
	a, err := c.send(ctx, q)
	if err != nil || a.More && len(a.Entries) == 0 || slices.ContainsFunc(a.Entries, func(e cfs.Dirent) bool { return e.Attr == nil }) {
		return nil
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.dirs[missing.Dir] == d {
		c.addPageLocked(d, a)
	}
	return nil
}

// directory returns the entry of a directory, or nil if it has none and may not get a page.
func (c *Cache) directory(i cfs.Ino) *directory {
	c.mu.Lock()
	defer c.mu.Unlock()
	d := c.dirs[i]
	if d == nil && c.mayGrowLocked() {
		d = &directory{loading: ctxsync.NewMutex(), nextPage: firstPage, bytes: dirBytes, lastUsed: time.Now()}
		c.dirs[i] = d
		c.bytes += d.bytes
	}
	return d
}

// nextPage returns the query for a directory's next page, or nil.
func (c *Cache) nextPage(d *directory, missing cfs.Link) *cfs.Query {
	c.mu.Lock()
	defer c.mu.Unlock()
	if _, known := d.find(missing.Name); known || !c.mayGrowLocked() {
		return nil
	}
	q := &cfs.Query{Kind: cfs.QueryReadDir, Dir: missing.Dir, WithAttrs: true, Limit: uint32(d.nextPage), OpenListed: uint32(d.nextPage)}
	if len(d.records) > 0 {
		q.Name = d.records[len(d.records)-1].name
	}
	return q
}
