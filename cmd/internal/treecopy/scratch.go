package treecopy

import (
	"context"
	"errors"
	"fmt"
	"path"

	"github.com/claudefs/claudefs/cfs"
)

// LeftOutLine describes an element of Result.LeftOut.
func LeftOutLine(name string) string {
	return fmt.Sprintf("the scratch volume %q: the source lacks its files, so a restore leaves it alone", name)
}

// spares reports whether an entry is a live directory that the job must not change: a scratch
// volume that the source does not have here, or what was one that the snapshot has left out.
func (p *planner) spares(ctx context.Context, e *entry) (bool, error) {
	switch {
	case e.old == nil || !e.old.IsDir() || e == p.chosen || p.removesScratch:
		return false, nil
	case e.old.Scratch:
		return e.src == nil || !e.src.Scratch || e.src.LeftOut, nil
	case !p.Root.IsSnapshot() || !p.Overwrite && !p.Delete || e.src != nil && e.src.Ino.Live() == e.old.Ino:
		return false, nil
	}
	a, err := p.s.query(ctx, cfs.Query{Kind: cfs.QueryGetAttr, Ino: e.old.Ino.InSnapshot(p.Root.SnapshotSlot())})
	if errors.Is(err, cfs.Stale) { // It is newer. The next listing fails if the snapshot is gone.
		return false, nil
	}
	return err == nil && a.Attr.LeftOut, pathError(e.path, err)
}

// restoreScratch handles an entry that the source has left out, or that the job spares. It only
// creates a missing directory.
func (p *planner) restoreScratch(ctx context.Context, e *entry) error {
	p.result.LeftOut = append(p.result.LeftOut, e.path)
	if e.old != nil && !e.src.LeftOut {
		if !e.src.IsDir() {
			return p.record(ctx, Keep, e)
		}
		if files, _, err := p.s.list(ctx, cfs.Query{Dir: e.src.Ino, Limit: 1}); err != nil {
			return pathError(e.path, err)
		} else if len(files) > 0 {
			return p.record(ctx, Keep, e)
		}
	}
	if e.old != nil {
		return nil
	}
	return p.restoreDir(ctx, e)
}

// checkNotLeftOut returns an error if a clean path below root is or lies in a directory that the
// source has left out.
func (s *session) checkNotLeftOut(ctx context.Context, root *inode, rel string) (err error) {
	n, at := root, "."
	for _, name := range components(rel) {
		if n, err = s.find(ctx, n, name); n == nil {
			return pathError(rel, err)
		}
		if at = path.Join(at, name); n.LeftOut {
			return cfs.Errorf("", cfs.NotFound, "the snapshot has left out %q, which is a scratch volume", at)
		}
	}
	return nil
}
