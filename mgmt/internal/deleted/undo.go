package deleted

import (
	"context"
	"errors"
	"fmt"
	"path"
	"slices"
	"strconv"

	"github.com/claudefs/claudefs/admin"
	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/units"
)

const (
	// restoredSuffix names the restored copy of a file whose name another has taken.
	restoredSuffix = ".restored"
	// maxRestoredNames bounds the search for a free name.
	maxRestoredNames = 16
)

// undo plans the restore of one row's file from a snapshot.
type undo struct {
	cluster  *admin.Client
	snapshot *admin.Snapshot
	*match
	sub string // the file's path in the snapshot
}

// newUndo returns an undo, given the file's paths in the snapshot.
func newUndo(cluster *admin.Client, s *admin.Snapshot, m *match, paths []string) *undo {
	same := slices.IndexFunc(paths, func(sub string) bool { return path.Join(s.Path, sub) == m.rawPath() })
	return &undo{cluster, s, m, paths[max(same, 0)]}
}

// describe sets Snapshot, Restore and Warning.
func (u *undo) describe(ctx context.Context, r *Record) error {
	dir, err := u.parent(ctx)
	if err != nil {
		return err
	}
	target, err := u.freeName(ctx, dir)
	if err != nil {
		return err
	}
	err = u.cluster.CheckRestore(ctx, u.snapshot, u.sub, target, false)
	if errors.Is(err, cfs.Denied) {
		r.Snapshot = snapshotPath(u.snapshot)
		r.Warning = fmt.Sprintf("no command, because %v: restore %q with --to", err, u.sub)
		return nil
	} else if err != nil {
		return err
	}
	warning, err := u.checkTree(ctx)
	if err == nil {
		r.Snapshot, r.Restore, r.Warning = snapshotPath(u.snapshot), restoreCommand(u.snapshot, u.sub, target), warning
	}
	return err
}

// parent returns the present path of the directory that has lost the name. If that is gone, it
// returns the file's place below the nearest of its directories in the snapshot that still exists.
func (u *undo) parent(ctx context.Context) (string, error) {
	if u.Dir != 0 {
		if dir, err := u.presentPath(ctx, cfs.Ino(u.Dir)); dir != "" || err != nil {
			return dir, err
		}
	}
	missing := ""
	for sub := path.Dir(u.sub); sub != "."; sub = path.Dir(sub) {
		past, err := u.cluster.Lookup(ctx, path.Join(snapshotPath(u.snapshot), sub))
		if errors.Is(err, cfs.NotFound) {
			return "", cfs.Errorf("", cfs.Stale, "the snapshot has been deleted")
		} else if err != nil {
			return "", err
		}
		if dir, err := u.presentPath(ctx, past.Ino.Live()); dir != "" || err != nil {
			return path.Join(dir, missing), err
		}
		missing = path.Join(path.Base(sub), missing)
	}
	return path.Join(u.snapshot.Path, missing), nil
}

// presentPath returns the path of a directory, or "" if it has been removed.
func (u *undo) presentPath(ctx context.Context, dir cfs.Ino) (string, error) {
	paths, err := u.cluster.Paths(ctx, []cfs.Ino{dir})
	if len(paths[dir]) == 0 {
		return "", err
	}
	return paths[dir][0], nil
}

// freeName returns the path of the row's name in dir if that is free, or else a free one beside it.
func (u *undo) freeName(ctx context.Context, dir string) (string, error) {
	name := path.Base(u.rawPath())
	target := path.Join(dir, name)
	for n := range maxRestoredNames {
		if _, err := u.cluster.Lookup(ctx, target); errors.Is(err, cfs.NotFound) || errors.Is(err, cfs.NotDir) {
			break
		} else if err != nil {
			return "", err
		}
		suffix := restoredSuffix
		if n > 0 {
			suffix += strconv.Itoa(n + 1)
		}
		target = path.Join(dir, name[:min(len(name), cfs.MaxName-len(suffix))]+suffix)
	}
	return target, nil
}

// checkTree returns a warning unless the snapshot has every name of a removed tree.
func (u *undo) checkTree(ctx context.Context) (warning string, _ error) {
	if u.tree == nil {
		return "", nil
	}
	paths, err := u.cluster.PathsInSnapshot(ctx, u.snapshot, u.tree.inos)
	if err != nil {
		return "", err
	}
	lacking := 0
	for _, ino := range u.tree.inos {
		if !slices.ContainsFunc(paths[ino], func(sub string) bool { return isBelow(sub, u.sub) }) {
			lacking++
		}
	}
	checked, names := uint64(len(u.tree.inos)), units.Count(u.tree.names, "removed name")
	switch {
	case checked < u.tree.names:
		return fmt.Sprintf("the restore may be incomplete: of %s, %d were checked, and the snapshot lacks %d of those", names, checked, lacking), nil
	case lacking > 0:
		return fmt.Sprintf("the restore will be incomplete: the snapshot lacks %d of %s", lacking, names), nil
	}
	return "", nil
}
