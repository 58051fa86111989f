package treecopy

import (
	"cmp"
	"context"
	"errors"
	"path"
	"strings"

	"github.com/claudefs/claudefs/cfs"
)

// resolve returns the top entry of a job's copy. Each missing ancestor has a source: its own
// version in the snapshot if there is one, and otherwise the directory that the copy comes from.
func resolve(ctx context.Context, s *session, job Job) (*entry, error) {
	root, err := s.stat(ctx, job.Root, "")
	if err != nil {
		return nil, err
	}
	if err := s.checkNotLeftOut(ctx, root, job.Sub); err != nil {
		return nil, err
	}
	src, err := s.find(ctx, root, job.Sub)
	srcDir, dirErr := s.find(ctx, root, path.Dir(job.Sub))
	if err = cmp.Or(err, dirErr); err != nil {
		return nil, pathError(job.Sub, err)
	}
	if src == nil {
		return nil, cfs.Errorf("", cfs.NotFound, "%q does not exist in the snapshot", job.Sub)
	}
	top, err := s.destination(ctx, job, src)
	if err != nil {
		return nil, err
	}
	for e := top; e.old == nil; e = e.parent {
		var saved *inode
		if rel, ok := strings.CutPrefix(e.path, strings.TrimSuffix(job.Dir, "/")+"/"); ok {
			parent, err := s.find(ctx, root, path.Dir(rel))
			if err == nil {
				saved, err = s.find(ctx, parent, path.Base(rel))
			}
			if err != nil {
				return nil, pathError(e.path, err)
			}
			e.wasVolume = saved != nil && saved.Volume != parent.Volume
		}
		if e.src, e.standIn = srcDir, true; saved != nil && saved.IsDir() {
			e.src, e.standIn = saved, false
		}
		if dir := e.parent.old; e.name() == cfs.SnapshotsDirName && dir != nil && (saved == nil || dir.HasSnapshots) {
			if _, err := s.query(ctx, cfs.Query{Kind: cfs.QueryLookup, Dir: dir.Ino, Name: e.name()}); !errors.Is(err, cfs.NotFound) {
				return nil, cmp.Or(err, error(cfs.Errorf("", cfs.ReadOnly, "%q is inside %s, which is read-only", top.path, e.name())))
			}
		}
	}
	top.src, top.standIn, top.wasVolume = src, false, src.Volume != srcDir.Volume
	return top, nil
}

// components returns the names in a clean path.
func components(name string) []string {
	if name == "." || name == "/" {
		return nil
	}
	return strings.Split(strings.TrimPrefix(name, "/"), "/")
}

// find returns the inode at a clean path below n, or nil.
func (s *session) find(ctx context.Context, n *inode, rel string) (_ *inode, err error) {
	for _, name := range components(rel) {
		if n == nil || !n.IsDir() {
			return nil, nil
		}
		if n, err = s.lookup(ctx, n, name); err != nil {
			return nil, err
		}
	}
	return n, nil
}

// destination returns the entry that a job copies src to.
func (s *session) destination(ctx context.Context, job Job, src *inode) (*entry, error) {
	root, err := s.stat(ctx, cfs.RootIno, "")
	if err != nil {
		return nil, err
	}
	e := &entry{path: "/", old: root}
	for _, name := range components(cmp.Or(job.To, path.Join(job.Dir, job.Sub))) {
		if e, err = s.descend(ctx, e, name); err != nil {
			return nil, err
		}
	}
	if job.Into || job.To != "" && e.old != nil && e.old.IsDir() && !src.IsDir() {
		return s.descend(ctx, e, path.Base(job.Sub))
	}
	return e, nil
}

// descend returns an entry of dir, which must be a directory or missing.
func (s *session) descend(ctx context.Context, dir *entry, name string) (*entry, error) {
	switch {
	case dir.old != nil && !dir.old.IsDir():
		return nil, cfs.Errorf("", cfs.NotDir, "%q is not a directory: rename it, or restore to another path", dir.path)
	case name == ".":
		return dir, nil
	case !cfs.ValidName(name):
		return nil, cfs.Errorf("", cfs.Usage, "invalid name %q: it is longer than %d bytes or contains NUL", name, cfs.MaxName)
	case dir.old != nil:
		dir.ino = dir.old.Ino
	}
	old, err := s.lookup(ctx, dir.old, name)
	return dir.child(name, nil, old), pathError(dir.path, err)
}
