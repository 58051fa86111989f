package admin

import (
	"context"
	"path"
	"slices"

	"github.com/claudefs/claudefs/cfs"
)

// PathsInSnapshot returns the paths that live or deleted inodes have in a snapshot, relative to its
// root. It leaves out those that the snapshot does not contain. If the snapshot has been deleted,
// the error is of kind cfs.Stale.
func (c *Client) PathsInSnapshot(ctx context.Context, s *Snapshot, inos []cfs.Ino) (map[cfs.Ino][]string, error) {
	return c.pathsBelow(ctx, s.ID, s.Root.Live(), inos)
}

// Paths returns the present absolute paths of inodes. It leaves out those that have none.
func (c *Client) Paths(ctx context.Context, inos []cfs.Ino) (map[cfs.Ino][]string, error) {
	paths, err := c.pathsBelow(ctx, 0, cfs.RootIno, inos)
	if err != nil {
		return nil, err
	}
	if slices.Contains(inos, cfs.RootIno) {
		paths[cfs.RootIno] = []string{""}
	}
	for _, names := range paths {
		for i := range names {
			names[i] = "/" + names[i]
		}
	}
	return paths, nil
}

// pathsBelow returns paths relative to root, in a snapshot or, for 0, in the live tree.
func (c *Client) pathsBelow(ctx context.Context, snapshot uint64, root cfs.Ino, inos []cfs.Ino) (map[cfs.Ino][]string, error) {
	links := map[cfs.Ino][]cfs.Link{root: nil}
	// Each round reads the directories that the last one has found.
	for next := slices.Clone(inos); len(next) > 0; {
		slices.Sort(next)
		asked := slices.DeleteFunc(slices.Compact(next), func(i cfs.Ino) bool { _, known := links[i]; return known })
		next = nil
		for batch := range slices.Chunk(asked, cfs.MaxQueryInodes) {
			_, err := c.scan(ctx, &cfs.Query{Kind: cfs.QueryInodes, Snapshot: snapshot, Inos: batch}, func(n cfs.ScannedInode, _ error) bool {
				links[n.Attr.Ino.Live()] = n.Links
				for _, l := range n.Links {
					next = append(next, l.Dir)
				}
				return true
			})
			if err != nil {
				return nil, err
			}
		}
	}
	paths := map[cfs.Ino][]string{}
	for _, i := range slices.Compact(slices.Sorted(slices.Values(inos))) {
		for _, l := range links[i] {
			name := l.Name
			for depth := 0; len(links[l.Dir]) > 0 && depth < len(links); depth++ {
				l = links[l.Dir][0]
				name = path.Join(l.Name, name)
			}
			if l.Dir == root {
				paths[i] = append(paths[i], name)
			}
		}
	}
	return paths, nil
}
