package client

import (
	"context"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client/internal/metacache"
)

// prefetchNumbered is called after the leader has answered a lookup. If the name follows a numbered
// sequence, it looks up the next ones with one query, and returns true. A failure is left to their
// own lookups.
//
// Absent names are cached only under the directory's exclusive lease. That spares the holder of a
// time slice, which has no listing, a round trip before each change.
func (c *Client) prefetchNumbered(ctx context.Context, dir cfs.Ino, name string, found bool) bool {
	cacheable := c.inodes.holdsLease(dir) || found && !c.writeBehind.policy.isShared(dir, c.leases.Now())
	names, follows := c.numbered.Miss(dir, name, cacheable)
	if len(names) == 0 {
		return follows
	}
	q := pageQuery(dir, metacache.Pos{Order: metacache.ByName}, len(names), recallAttrs)
	q.Names = names
	p, err := c.fetchPage(ctx, q)
	if err != nil {
		c.log.Debug("prefetch of numbered names failed", "dir", uint64(dir), "err", err)
		return true
	}
	c.openAhead.listed(p)
	if p.More { // An older server has ignored the names.
		return true
	}
	exists := make(map[string]bool, len(p.Entries))
	for i := range p.Entries {
		exists[p.Entries[i].Name] = true
	}
	for _, name := range names {
		if !exists[name] {
			c.cache.AddLookup(dir, name, &cfs.Attr{}, p.Grant)
		}
	}
	return true
}
