package filebackup

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path"
	"path/filepath"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/cmd/cfs/internal/restic"
	"github.com/claudefs/claudefs/fuse"
)

// RestoreOptions modify Restore.
type RestoreOptions struct {
	Overwrite  bool // allow a destination that is not empty
	NoSettings bool // restore only the files
	NoLock     bool // do not write to the repository
}

// Restored is the result of Restore.
type Restored struct {
	Backup    Backup `json:"backup"`
	Path      string `json:"path"`
	Volumes   int    `json:"volumes"`
	Schedules int    `json:"schedules"`
}

// Restore copies a backup to a directory whose parent exists. The name is "latest", or a prefix of
// an ID. The settings come last, because a volume may be over its quota or share hard links with
// another.
func (j *Job) Restore(ctx context.Context, name, dir string, opt RestoreOptions) (_ *Restored, err error) {
	repo, err := restic.Open(ctx, j.Restic)
	if err != nil {
		return nil, err
	}
	list, err := List(ctx, repo)
	if err != nil {
		return nil, err
	}
	result := &Restored{Path: dir}
	if result.Backup, err = find(list, name); err != nil {
		return nil, err
	}
	if !result.Backup.Complete {
		j.Restic.Warn("this backup is incomplete: it may lack files")
	}
	r, err := j.start(ctx)
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, r.close(ctx)) }()
	root, err := r.destination(ctx, dir, opt.Overwrite)
	if err != nil {
		return nil, err
	}
	session := r.client.Session()
	err = r.withMount(fuse.Options{Root: root}, func() error { return repo.Restore(ctx, result.Backup.ID, r.dir, opt.NoLock) })
	if err == nil {
		err = r.client.Flush(ctx)
	}
	if err == nil && r.client.Session() != session { // restic does not call fsync.
		err = cfs.Errorf("", cfs.IO, "the session expired, so written data may be lost")
	}
	if err != nil {
		return nil, fmt.Errorf("%w; the restore is incomplete, and --overwrite continues it", err)
	}
	if !opt.NoSettings {
		if err := j.restoreSettings(ctx, r, result); err != nil {
			return nil, fmt.Errorf("restored the files, but not all settings: %w", err)
		}
	}
	return result, nil
}

// destination returns the directory to restore into, which it creates if it is missing.
func (r *run) destination(ctx context.Context, dir string, overwrite bool) (cfs.Ino, error) {
	ino, err := fuse.FindRoot(ctx, r.client, dir)
	if errors.Is(err, cfs.NotFound) {
		parent, err := fuse.FindRoot(ctx, r.client, path.Dir(dir))
		if err != nil {
			return 0, err
		}
		a, err := r.client.Create(ctx, cfs.Cred{}, parent, path.Base(dir), cfs.ModeDir|0o700, 0, "", true)
		return a.Ino, err
	}
	if err != nil || overwrite {
		return ino, err
	}
	entries, err := r.client.ReadDirAfter(ctx, ino, "")
	if len(entries) > 0 {
		err = cfs.Errorf("", cfs.NotEmpty, "%q is not empty: restore to a new directory, or pass --overwrite to replace files there", dir)
	}
	return ino, err
}

func (j *Job) restoreSettings(ctx context.Context, r *run, result *Restored) error {
	f, err := os.Open(filepath.Join(r.dir, settingsName))
	if err != nil {
		return err
	}
	defer f.Close()
	s, err := parseSettings(f)
	if err != nil {
		return err
	}
	result.Volumes, result.Schedules = len(s.Volumes), len(s.Schedules)
	return s.restore(ctx, j.Admin, result.Path, j.Restic.Progress)
}
