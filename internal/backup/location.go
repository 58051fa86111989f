package backup

import (
	"context"
	"errors"
	"io/fs"
	"path/filepath"
	"slices"
	"syscall"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/hostfs"
)

// Querier sends a query to the leader. It returns a rejection as an error.
type Querier func(context.Context, *cfs.Query) (*cfs.Answer, error)

// checkLocation refuses a new temporary file that is stored in the cluster itself. It looks for the
// file's inode number and random name in the cluster, so it does not depend on the path, the
// mounted directory or the protocol.
func (t *transfer) checkLocation(ctx context.Context, temp hostfs.File) error {
	if t.Query == nil {
		return nil
	}
	if err := temp.Sync(); err != nil { // A mount may not have committed the name yet.
		return fileError(t.op, err)
	}
	ino, err := inodeNumber(temp.Stat())
	if err != nil || ino == 0 {
		return fileError(t.op, err)
	}
	a, err := t.Query(ctx, &cfs.Query{Kind: cfs.QueryMap})
	if err != nil {
		return err
	}
	// An older cluster refuses all backups. A file of the other site may have a replica here.
	if m := a.Map; m == nil || m.Level < cfs.LevelVolumes || m.Settings.Replicated && m.Settings.Site != ino.Site() {
		return nil
	}
	found, err := t.Query.hasFile(ctx, ino, temp.Name())
	if found {
		return cfs.Errorf(t.op, cfs.Invalid, "the directory is in this cluster, so the backup would be lost with it: choose another file system")
	}
	return err
}

// hasFile reports whether an inode of the cluster has the base name of a local path.
func (query Querier) hasFile(ctx context.Context, ino cfs.Ino, path string) (bool, error) {
	name := filepath.Base(path)
	a, err := query(ctx, &cfs.Query{Kind: cfs.QueryInodes, Inos: []cfs.Ino{ino}})
	if !errors.Is(err, cfs.Busy) {
		named := func(l cfs.Link) bool { return l.Name == name }
		return err == nil && len(a.Inodes) > 0 && slices.ContainsFunc(a.Inodes[0].Links, named), err
	}
	// An upgrade is still indexing the links. A lookup misses only the root of a mounted
	// subdirectory, whose local number differs.
	dir, err := inodeNumber(hostfs.Stat(filepath.Dir(path)))
	if err != nil || dir == 0 {
		return false, err
	}
	_, err = query(ctx, &cfs.Query{Kind: cfs.QueryLookup, Dir: dir, Name: name})
	if errors.Is(err, cfs.NotFound) || errors.Is(err, cfs.NotDir) {
		return false, nil
	}
	return err == nil, err
}

// inodeNumber returns the number in the result of a Stat, or 0 if no live inode can have it.
func inodeNumber(info fs.FileInfo, err error) (cfs.Ino, error) {
	if err != nil {
		return 0, err
	}
	if st, ok := info.Sys().(*syscall.Stat_t); ok && !cfs.Ino(st.Ino).IsSnapshot() {
		return cfs.Ino(st.Ino), nil
	}
	return 0, nil
}
