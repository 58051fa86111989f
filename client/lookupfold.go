package client

import (
	"context"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client/internal/metacache"
	"github.com/claudefs/claudefs/internal/casefold"
)

// maxSearchedLocally is the largest cached listing that is cheaper to search than a request.
const maxSearchedLocally = 256

// LookupFold returns the entries of a directory whose names equal name if case is ignored, in byte
// order. If more is set, there are others beyond the first cfs.MaxFoldMatches. It does not check
// permissions.
//
// It fails with cfs.Unsupported if the leader is too old or the directory too large for its index.
// The caller must then list the directory.
func (c *Client) LookupFold(ctx context.Context, dir cfs.Ino, name string) (names []string, more bool, err error) {
	const op = "case-insensitive lookup"
	if !cfs.ValidName(name) {
		return nil, false, cfs.Errorf(op, cfs.Invalid, "invalid name %q", name)
	}
	if p, ok := c.local.page(dir, metacache.ByName, maxSearchedLocally); ok {
		for i := range p.Entries {
			if casefold.Equal(p.Entries[i].Name, name) {
				names = append(names, p.Entries[i].Name)
			}
		}
		return names[:min(len(names), cfs.MaxFoldMatches)], len(names) > cfs.MaxFoldMatches, nil
	}
	// The session keeps the leader from recalling this client's own exclusive lease.
	a, err := c.ask(ctx, &cfs.Query{Kind: cfs.QueryLookupFold, Dir: dir, Name: name, Session: c.leases.State().Session})
	switch {
	case cfs.KindOf(err) == cfs.BadRequest:
		return nil, false, cfs.E(op, cfs.Unsupported, err)
	case err != nil:
		return nil, false, err
	}
	return a.Names, a.More, nil
}
