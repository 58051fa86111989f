package admin

import (
	"context"
	"path"
	"slices"

	"github.com/claudefs/claudefs/cfs"
)

// maxCachedPaths bounds the directories whose paths a tree remembers.
const maxCachedPaths = 64 << 10

// tree finds the paths of inodes, in the live tree or in a snapshot.
type tree struct {
	c        *Client
	snapshot *Snapshot // nil for the live tree
	dirs     map[cfs.Ino]string
}

func newTree(c *Client, s *Snapshot) *tree {
	return &tree{c: c, snapshot: s, dirs: map[cfs.Ino]string{}}
}

// snapshotPath returns "" for the live tree.
func (t *tree) snapshotPath() string {
	if t.snapshot == nil {
		return ""
	}
	return path.Join(t.snapshot.Path, cfs.SnapshotsDirName, t.snapshot.Name)
}

// number returns the number that a live inode has in the tree.
func (t *tree) number(live cfs.Ino) cfs.Ino {
	if t.snapshot == nil {
		return live
	}
	return live.InSnapshot(t.snapshot.Root.SnapshotSlot())
}

// inodes returns those of the ascending inodes that have a name in the tree.
func (t *tree) inodes(ctx context.Context, inos []cfs.Ino) (found []cfs.ScannedInode, err error) {
	q := &cfs.Query{Kind: cfs.QueryInodes, Inos: inos}
	if t.snapshot != nil {
		q.Snapshot = t.snapshot.ID
	}
	_, err = t.c.scan(ctx, q, func(n cfs.ScannedInode, _ error) bool {
		found = append(found, n)
		return true
	})
	return found, err
}

// paths returns the sorted paths of an inode. It leaves out those whose directory has been removed.
func (t *tree) paths(ctx context.Context, n *cfs.ScannedInode) (paths []string, _ error) {
	for _, link := range n.Links {
		dir, err := t.dirPath(ctx, link.Dir, nil)
		if err != nil {
			return nil, err
		}
		if dir != "" {
			paths = append(paths, path.Join(dir, link.Name))
		}
	}
	slices.Sort(paths)
	return paths, nil
}

// dirPath returns "" if the directory has been removed. below has the directories that wait for
// this one, among which concurrent renames could lead back.
func (t *tree) dirPath(ctx context.Context, dir cfs.Ino, below []cfs.Ino) (string, error) {
	switch known, ok := t.dirs[dir]; {
	case ok:
		return known, nil
	case t.snapshot == nil && dir == cfs.RootIno:
		return "/", nil
	case t.snapshot != nil && dir == t.snapshot.Root.Live():
		return t.snapshotPath(), nil
	case slices.Contains(below, dir):
		return "", cfs.Errorf("", cfs.Busy, "directories were moved during the listing: try again")
	}
	found, err := t.inodes(ctx, []cfs.Ino{dir})
	if err != nil || len(found) == 0 || len(found[0].Links) == 0 {
		return "", err
	}
	link := found[0].Links[0]
	parent, err := t.dirPath(ctx, link.Dir, append(below, dir))
	if parent == "" {
		return "", err
	}
	if len(t.dirs) >= maxCachedPaths {
		clear(t.dirs)
	}
	t.dirs[dir] = path.Join(parent, link.Name)
	return t.dirs[dir], nil
}
