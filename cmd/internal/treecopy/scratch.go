package treecopy

import (
	"context"
	"fmt"
	"path"

	"github.com/claudefs/claudefs/cfs"
)

// LeftOutLine describes an element of Result.LeftOut.
func LeftOutLine(name string) string {
	return fmt.Sprintf("the files of the scratch volume %q: the source does not have them", name)
}

// spares reports whether an entry is a live scratch volume that the job must not change. Unless the
// source has a scratch volume here, the live one may have been left out under another name.
func (p *planner) spares(e *entry) bool {
	inSource := e.src != nil && e.src.Scratch && !e.src.LeftOut
	return e.old != nil && e.old.Scratch && !inSource && e != p.chosen && !p.removesScratch
}

// restoreScratch handles an entry that the source has left out, or that the job spares. It only
// creates a missing directory.
func (p *planner) restoreScratch(ctx context.Context, e *entry) error {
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
	if p.result.LeftOut = append(p.result.LeftOut, e.path); e.old != nil {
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
