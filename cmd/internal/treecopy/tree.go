package treecopy

import (
	"cmp"
	"context"
	"errors"
	"iter"
	"path"
	"strings"
	"sync"

	"golang.org/x/sync/errgroup"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client"
)

const (
	// maxParallel bounds the files that are copied at once.
	maxParallel = 32
	// maxExamples bounds Result.KeptPaths.
	maxExamples = 10
)

// Job describes a copy. Without Overwrite and Delete it only adds missing names.
type Job struct {
	// From and To are clean absolute paths. The parent of To must exist.
	From, To string
	// Overwrite replaces files that have changed, and resets the attributes of directories.
	Overwrite bool
	// Delete removes names that the source does not have. With Overwrite, it also removes a directory
	// that is in the way of a file.
	Delete bool
	// Progress, if set, is called after each name, by one goroutine at a time.
	Progress func(Result)
}

// Result counts the names that a job has handled.
type Result struct {
	Restored      uint64   `json:"restored"`
	RestoredBytes uint64   `json:"restored_bytes"`
	Unchanged     uint64   `json:"unchanged"`
	Deleted       uint64   `json:"deleted"`
	Kept          uint64   `json:"kept"`       // they differ from the source, and were left alone
	KeptPaths     []string `json:"kept_paths"` // the first few of those
}

// copier is the state of a job.
type copier struct {
	Job
	c     *client.Client
	links map[cfs.Ino]cfs.Ino // the copies of inodes with several names; used only by the walk

	mu     sync.Mutex
	result Result
}

// target is a name to restore.
type target struct {
	dir  cfs.Ino
	path string
}

func (t target) name() string { return path.Base(t.path) }

// wrap adds the path to err, which may be nil.
func (t target) wrap(err error) error {
	if err == nil {
		return nil
	}
	return cfs.Errorf("", cfs.KindOf(err), "%q: %w", t.path, err)
}

// Run executes a job, and makes its changes durable. It stops at the first error.
func Run(ctx context.Context, c *client.Client, job Job) (Result, error) {
	cp := &copier{Job: job, c: c, links: map[cfs.Ino]cfs.Ino{}, result: Result{KeptPaths: []string{}}}
	src, err := cp.resolve(ctx, job.From)
	if err != nil {
		return cp.result, err
	}
	parent, err := cp.resolve(ctx, path.Dir(job.To))
	if err != nil {
		return cp.result, err
	}
	if parent.Ino.IsSnapshot() || parent.HasSnapshots && path.Base(job.To) == cfs.SnapshotsDirName {
		return cp.result, cfs.Errorf("", cfs.ReadOnly, "%q is inside %s, which is read-only", job.To, cfs.SnapshotsDirName)
	}
	err = cp.restore(ctx, &src, target{parent.Ino, job.To})
	return cp.result, cmp.Or(err, c.Flush(ctx))
}

// resolve returns the inode at a path.
func (cp *copier) resolve(ctx context.Context, name string) (cfs.Attr, error) {
	a, err := cp.c.GetAttr(ctx, cfs.RootIno)
	for part := range strings.SplitSeq(name, "/") {
		if err == nil && part != "" {
			a, err = cp.c.Lookup(ctx, a.Ino, part)
		}
	}
	return a, target{path: name}.wrap(err)
}

func (cp *copier) count(update func(*Result)) {
	cp.mu.Lock()
	defer cp.mu.Unlock()
	if update(&cp.result); cp.Progress != nil {
		cp.Progress(cp.result)
	}
}

func (cp *copier) keep(t target) {
	cp.count(func(r *Result) {
		if r.Kept++; len(r.KeptPaths) < maxExamples {
			r.KeptPaths = append(r.KeptPaths, t.path)
		}
	})
}

// entries yields the entries of a directory in name order.
func (cp *copier) entries(ctx context.Context, dir cfs.Ino) iter.Seq2[cfs.Dirent, error] {
	return func(yield func(cfs.Dirent, error) bool) {
		for after := ""; ; {
			page, err := cp.c.ReadDirAfter(ctx, dir, after)
			if err != nil {
				yield(cfs.Dirent{}, err)
			}
			if err != nil || len(page) == 0 {
				return
			}
			for _, e := range page {
				if after = e.Name; !yield(e, nil) {
					return
				}
			}
		}
	}
}

// existing returns the inode that has the target's name, or nil.
func (cp *copier) existing(ctx context.Context, t target) (*cfs.Attr, error) {
	if t.path == "/" {
		a, err := cp.c.GetAttr(ctx, cfs.RootIno)
		return &a, err
	}
	a, err := cp.c.Lookup(ctx, t.dir, t.name())
	if errors.Is(err, cfs.NotFound) {
		return nil, nil
	}
	return &a, err
}

// restore copies src, and everything below it, to t.
func (cp *copier) restore(ctx context.Context, src *cfs.Attr, t target) error {
	old, err := cp.existing(ctx, t)
	switch {
	case err != nil:
		return t.wrap(err)
	case old == nil:
	case old.IsDir() && src.IsDir() && !old.Ino.IsSnapshot():
		return cp.restoreDir(ctx, src, t, old)
	case cp.isUnchanged(src, old):
		cp.noteCopy(src, old.Ino)
		cp.count(func(r *Result) { r.Unchanged++ })
		return nil
	case !cp.Overwrite || old.IsDir() && !cp.Delete || old.Ino.IsSnapshot():
		cp.keep(t)
		return nil
	case old.IsDir() || src.IsDir():
		if err := cp.remove(ctx, t, old.Ino, old.IsDir()); err != nil {
			return err
		}
	}
	if src.IsDir() {
		return cp.restoreDir(ctx, src, t, nil)
	}
	if err := cp.restoreFile(ctx, src, t); err != nil {
		return t.wrap(err)
	}
	cp.count(func(r *Result) { r.Restored++; r.RestoredBytes += src.Size })
	return nil
}

// isUnchanged reports whether old needs no restoring. With Overwrite that must be certain. Without
// it the file stays in any case, so a file that looks like an earlier copy is not reported as kept.
func (cp *copier) isUnchanged(src, old *cfs.Attr) bool {
	alike := old.Mode == src.Mode && old.UID == src.UID && old.GID == src.GID && old.Size == src.Size && old.MtimeNS == src.MtimeNS
	if !alike || !cp.Overwrite {
		return alike
	}
	return old.Ino == src.Ino.Live() && old.CtimeNS == src.CtimeNS
}

// noteCopy records the inode that the other names of src are to be linked to.
func (cp *copier) noteCopy(src *cfs.Attr, ino cfs.Ino) {
	if src.Nlink > 1 {
		cp.links[src.Ino] = ino
	}
}

// restoreDir restores a directory into old, or into a new directory if old is nil.
func (cp *copier) restoreDir(ctx context.Context, src *cfs.Attr, t target, old *cfs.Attr) error {
	dst, reset := old, old == nil || cp.Overwrite
	if old == nil {
		a, err := cp.c.Create(ctx, cfs.Cred{}, t.dir, t.name(), cfs.ModeDir|0o700, 0, "", true)
		if dst = &a; err != nil {
			return t.wrap(err)
		}
		cp.count(func(r *Result) { r.Restored++ })
	}
	if reset {
		if err := cp.copyAttrs(ctx, src, dst.Ino); err != nil {
			return t.wrap(err)
		}
	}
	if old != nil && cp.Delete { // First, because it may make room under a quota.
		if err := cp.deleteExtra(ctx, src.Ino, dst.Ino, t); err != nil {
			return err
		}
	}
	if err := cp.restoreEntries(ctx, src.Ino, dst.Ino, t); err != nil || !reset {
		return err
	}
	_, err := cp.c.SetAttr(ctx, cfs.Cred{}, dst.Ino, cfs.SetAtime|cfs.SetMtime, *src)
	return t.wrap(err)
}

// restoreEntries restores the entries of src into dst. Files with one name are copied in parallel.
func (cp *copier) restoreEntries(ctx context.Context, src, dst cfs.Ino, t target) error {
	files, ctx := errgroup.WithContext(ctx)
	files.SetLimit(maxParallel)
	var failed error
	for e, err := range cp.entries(ctx, src) {
		var a cfs.Attr
		if err == nil {
			a, err = cp.c.GetAttr(ctx, e.Ino)
		}
		child := target{dst, path.Join(t.path, e.Name)}
		switch {
		case err != nil:
			failed = child.wrap(err)
		case a.IsDir() || a.Nlink > 1:
			failed = cp.restore(ctx, &a, child)
		default:
			files.Go(func() error { return cp.restore(ctx, &a, child) })
		}
		if failed != nil {
			break
		}
	}
	return cmp.Or(files.Wait(), failed)
}

// deleteExtra removes the entries of dst that src does not have.
func (cp *copier) deleteExtra(ctx context.Context, src, dst cfs.Ino, t target) error {
	for e, err := range cp.entries(ctx, dst) {
		if err == nil {
			_, err = cp.c.Lookup(ctx, src, e.Name)
			if errors.Is(err, cfs.NotFound) {
				if err := cp.remove(ctx, target{dst, path.Join(t.path, e.Name)}, e.Ino, e.Mode&cfs.ModeType == cfs.ModeDir); err != nil {
					return err
				}
				continue
			}
		}
		if err != nil {
			return t.wrap(err)
		}
	}
	return nil
}

// remove deletes a name that resolves to ino, and everything below it.
func (cp *copier) remove(ctx context.Context, t target, ino cfs.Ino, isDir bool) (err error) {
	if isDir {
		if a, err := cp.c.GetAttr(ctx, ino); err != nil {
			return t.wrap(err)
		} else if a.HasSnapshots {
			return t.wrap(cfs.Errorf("", cfs.NotEmpty, "cannot delete a directory that has snapshots: delete them first"))
		}
		for e, err := range cp.entries(ctx, ino) {
			if err != nil {
				return t.wrap(err)
			}
			if err := cp.remove(ctx, target{ino, path.Join(t.path, e.Name)}, e.Ino, e.Mode&cfs.ModeType == cfs.ModeDir); err != nil {
				return err
			}
		}
		err = cp.c.Rmdir(ctx, cfs.Cred{}, t.dir, t.name())
	} else {
		err = cp.c.Unlink(ctx, cfs.Cred{}, t.dir, t.name())
	}
	if err == nil {
		cp.count(func(r *Result) { r.Deleted++ })
	}
	return t.wrap(err)
}
