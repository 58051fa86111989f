package raftmeta

import (
	"context"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/raftmeta/lease"
)

// maxPublishedEntries bounds the entries that are examined below a renamed directory.
const maxPublishedEntries = 16 << 10

// commitPublished makes other sessions commit the files below the directories that a command
// renames, at a site that replicates. Many clients may write a checkpoint that one then publishes,
// and the other site must not see its name before its data.
func (l *leases) commitPublished(ctx context.Context, c *cfs.Command) error {
	var dirs []cfs.Query
	for i := range c.Ops {
		op := &c.Ops[i]
		if op.Kind != cfs.OpRename || op.Lease || !l.n.Map().Settings.Replicated {
			continue
		}
		moved := []nameOf{{op.Dir, op.Name}}
		if op.Flags&cfs.RenameExchange != 0 {
			moved = append(moved, nameOf{op.NewDir, op.NewName})
		}
		for _, at := range moved {
			a, err := l.namespace(ctx, &cfs.Query{Kind: cfs.QueryLookup, Dir: at.dir, Name: at.name, Session: c.Session})
			if err != nil {
				return err
			}
			if a.Attr.IsDir() {
				dirs = append(dirs, cfs.Query{Dir: a.Attr.Ino})
			}
		}
	}
	return l.recallBelow(ctx, c.Session, dirs)
}

// recallBelow recalls other sessions' exclusive leases in trees, breadth first. Each query names a
// directory, and the entry to continue after.
func (l *leases) recallBelow(ctx context.Context, id cfs.SessionID, dirs []cfs.Query) error {
	for seen := 0; len(dirs) > 0 && seen < maxPublishedEntries; dirs = dirs[1:] {
		q := dirs[0]
		q.Kind, q.Session, q.WithAttrs = cfs.QueryReadDir, id, true
		s := &asked{l: l, q: &q}
		err := s.readRecalling(ctx)
		if err == nil {
			for i := range s.listedOwned {
				s.listedOwned[i].kind = lease.Exclusive
			}
			err = l.recallOwners(ctx, id, &s.wait, s.listedOwned, func() bool { return !s.wait.Waiting() })
		}
		if l.cancel(&s.wait); err != nil {
			return err
		}
		for _, e := range s.a.Entries {
			if q.Name, seen = e.Name, seen+1; e.Mode&cfs.ModeType == cfs.ModeDir {
				dirs = append(dirs, cfs.Query{Dir: e.Ino})
			}
		}
		if s.a.More {
			dirs = append(dirs, q)
		}
	}
	return nil
}
