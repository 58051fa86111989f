package client

import (
	"cmp"
	"context"
	"slices"
	"sync"

	"github.com/claudefs/claudefs/cfs"
)

// maxSnapshotLists bounds the directories whose snapshots are cached. The cluster's limit bounds
// the snapshots in them.
const maxSnapshotLists = 64

// snapshotLists caches the snapshots of directories. Taking or deleting a snapshot changes its
// directory's generation.
type snapshotLists struct {
	mu    sync.Mutex
	byDir map[cfs.Ino]snapshotList
}

type snapshotList struct {
	gen       uint64
	snapshots []cfs.Snapshot
}

// Snapshots returns the snapshots of a directory, oldest first, without their Path and HeldBytes.
// The caller must not modify the result.
func (c *Client) Snapshots(ctx context.Context, dir cfs.Ino) ([]cfs.Snapshot, error) {
	attr, err := c.GetAttr(ctx, dir)
	if err != nil || !attr.HasSnapshots {
		return nil, err
	}
	if all, ok := c.snapshots.get(dir, attr.Gen); ok {
		return all, nil
	}
	var all []cfs.Snapshot
	for q := (&cfs.Query{Kind: cfs.QuerySnapshots, Ino: dir}); ; q.Dir, q.Name = dir, all[len(all)-1].Name {
		a, err := c.ask(ctx, q)
		if err != nil {
			return nil, err
		}
		for _, s := range a.Snapshots {
			s.Path, s.HeldBytes = "", 0 // These change without the generation.
			all = append(all, s)
		}
		if !a.More || len(a.Snapshots) == 0 {
			break
		}
	}
	slices.SortFunc(all, func(a, b cfs.Snapshot) int { return cmp.Compare(a.ID, b.ID) })
	c.snapshots.put(dir, snapshotList{attr.Gen, all})
	return all, nil
}

// LookupInherited finds a name that Lookup has not found, and for which dir.MayInherit is true:
// the way to a directory's past in the snapshots of its ancestors. The result depends on the caller
// and on the root of its mount or export, and must not be cached.
func (c *Client) LookupInherited(ctx context.Context, cred cfs.Cred, root, dir cfs.Ino, name string) (cfs.Attr, error) {
	cred.Enforce = dir.IsSnapshotsDir()
	a, err := c.ask(ctx, &cfs.Query{Kind: cfs.QueryLookup, Dir: dir, Name: name, Cred: cred, ExportRoot: root, Session: c.sessions.Current().ID})
	if err != nil {
		return cfs.Attr{}, err
	}
	return a.Attr, nil
}

func (s *snapshotLists) get(dir cfs.Ino, gen uint64) ([]cfs.Snapshot, bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	l, ok := s.byDir[dir]
	return l.snapshots, ok && l.gen == gen
}

func (s *snapshotLists) put(dir cfs.Ino, l snapshotList) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.byDir == nil || len(s.byDir) >= maxSnapshotLists {
		s.byDir = map[cfs.Ino]snapshotList{}
	}
	s.byDir[dir] = l
}
