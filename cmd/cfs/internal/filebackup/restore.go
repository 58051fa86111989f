package filebackup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"path"
	"path/filepath"
	"slices"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/cmd/cfs/internal/dirsettings"
	"github.com/claudefs/claudefs/cmd/cfs/internal/restic"
	"github.com/claudefs/claudefs/cmd/internal/treecopy"
	"github.com/claudefs/claudefs/fuse"
	"github.com/claudefs/claudefs/internal/printable"
)

// RestoreOptions modify Restore.
type RestoreOptions struct {
	// Include selects files and directories, by their paths in the cluster of the backup, or relative
	// to the directory that was backed up. If it is empty, everything is restored.
	Include []string
	// Overwrite replaces files that differ. Without it and Include, the destination must be empty.
	Overwrite  bool
	NoSettings bool // restore only the files
	Schedules  bool // restore schedules even at another path than the backup's
	NoLock     bool // do not write to the repository
}

// Restored is the result of Restore.
type Restored struct {
	Backup Backup `json:"backup"`
	Path   string `json:"path"`
	dirsettings.Report
	// Copied is set unless the whole backup went into an empty directory.
	Copied *treecopy.Result `json:"copied,omitempty"`
	// Missing counts the included paths that the backup lacks. NotRestored names them.
	Missing int `json:"missing"`
	// Lost is set by RestoreLost. Backup is then the newest one that it has searched.
	Lost *LostReport `json:"lost,omitempty"`
}

// restoration is one run of Restore.
type restoration struct {
	*run
	job       *Job
	opt       RestoreOptions
	repo      *restic.Repository
	selection *selection

	settings *dirsettings.Settings // empty with NoSettings
	dirs     map[escaped]dirsettings.State
	omitted  []string // lines about the files that are not restored
	// leftOut holds the scratch volumes that are not restored, by their paths at the destination.
	leftOut map[string]bool
	damaged damagedFiles
	// filesErr describes the files that have failed, in a restore that has done the others.
	filesErr error
	result   Restored
}

// Restore copies a backup to a directory whose parent exists. The name is "latest", or a prefix of
// an ID. The settings come last, because a volume may be over its quota or share hard links with
// another. If only they or single files fail, Restore returns a result with the error.
func (j *Job) Restore(ctx context.Context, name, dir string, opt RestoreOptions) (_ *Restored, err error) {
	r := &restoration{job: j, opt: opt, leftOut: map[string]bool{}, result: Restored{Path: dir}}
	if err := r.choose(ctx, name); err != nil {
		return nil, err
	}
	if r.run, err = j.start(ctx); err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, r.close(ctx)) }()
	j.deleteAbandonedStaging(ctx, r.run)
	if err := r.restoreFiles(ctx, dir); err != nil {
		return nil, err
	}
	if c := r.result.Copied; c != nil && c.LacksDirs && !opt.NoSettings {
		r.omitted = append(r.omitted, dirsettings.SkippedLine)
	} else {
		r.result.Report, err = r.settings.Restore(ctx, j.Admin, dirsettings.Target{
			Dir: dir, Dirs: r.dirs, Schedules: opt.Schedules || dir == r.result.Backup.Path, Progress: j.Restic.Progress,
		})
	}
	r.result.NotRestored = append(r.result.NotRestored, r.omitted...)
	for _, name := range slices.Sorted(maps.Keys(r.leftOut)) {
		r.result.NotRestored = append(r.result.NotRestored, treecopy.LeftOutLine(name))
	}
	return &r.result, errors.Join(r.filesErr, err)
}

// choose finds the backup, and what it has left out of the selection.
func (r *restoration) choose(ctx context.Context, name string) (err error) {
	if r.repo, err = restic.Open(ctx, r.job.Restic); err != nil {
		return err
	}
	list, err := List(ctx, r.repo)
	if err != nil {
		return err
	}
	b, err := find(list, name)
	if err != nil {
		return err
	}
	if r.result.Backup = b; !b.Complete {
		r.job.Restic.Warn("this backup is incomplete: it may lack files")
	}
	if r.selection, err = newSelection(b.Path, r.opt.Include); err != nil {
		return err
	}
	if err := r.checkDestination(); err != nil {
		return err
	}
	o, err := readOmitted(ctx, r.repo, b)
	if err != nil { // The files may still be readable.
		r.omitted = append(r.omitted, fmt.Sprint("what the backup left out, which is unknown: ", err))
	}
	for _, pattern := range o.Excluded {
		r.omitted = append(r.omitted, fmt.Sprintf("files that match %q: the backup excluded them", pattern))
	}
	parents := r.selection.parents(r.result.Path)
	for _, rel := range o.Scratch {
		if name := dirsettings.Resolve(r.result.Path, rel); r.selection.contains(rel) || parents[name] {
			r.leftOut[name] = true
		}
	}
	for _, f := range o.Skipped {
		if r.selection.contains(f.Path) {
			r.omitted = append(r.omitted, fmt.Sprintf("%q: the backup skipped it, but an earlier one may have it", dirsettings.Resolve(b.Path, f.Path)))
		}
	}
	return nil
}

// checkDestination refuses a likely mistake: with a backup of /home and the destination /, the path
// /home/data/index would replace /data/index.
func (r *restoration) checkDestination() error {
	from, to := r.result.Backup.Path, r.result.Path
	if _, above := dirsettings.Relative(to, from); !above || to == from || !r.opt.Overwrite || !slices.ContainsFunc(r.opt.Include, path.IsAbs) {
		return nil
	}
	return cfs.Errorf("", cfs.Usage, "this backup is of %q, so its files would replace others in %q: "+
		"pass --to %s to restore them in place, or select them by relative paths", from, to, printable.ShellWord(from))
}

func (r *restoration) restoreFiles(ctx context.Context, dir string) error {
	root, err := fuse.FindRoot(ctx, r.client, dir)
	var entries []cfs.Dirent
	if err == nil {
		entries, err = r.client.ReadDirAfter(ctx, root, "")
	} else if errors.Is(err, cfs.NotFound) {
		root = 0
		_, err = fuse.FindRoot(ctx, r.client, path.Dir(dir))
	}
	switch {
	case err != nil:
		return err
	case r.selection != nil:
		return r.restoreStaged(ctx, dir, 0)
	case len(entries) == 0:
		return r.restoreDirectly(ctx, dir, root)
	case r.opt.Overwrite:
		return r.restoreStaged(ctx, dir, root)
	}
	return cfs.Errorf("", cfs.NotEmpty, "%q is not empty: restore to a new directory, or pass --overwrite to replace files there", dir)
}

// restoreDirectly lets restic write into an empty directory, which it creates if root is 0.
func (r *restoration) restoreDirectly(ctx context.Context, dir string, root cfs.Ino) error {
	if root == 0 {
		parent, err := fuse.FindRoot(ctx, r.client, path.Dir(dir))
		if err != nil {
			return err
		}
		a, err := r.client.Create(ctx, cfs.Cred{}, parent, path.Base(dir), cfs.ModeDir|0o700, 0, "", true)
		if err != nil {
			return err
		}
		root = a.Ino
	}
	if err := r.download(ctx, root, false); err != nil {
		return fmt.Errorf("%w; the restore is incomplete, and --overwrite continues it", err)
	}
	if err := r.readSettings(); err != nil {
		return fmt.Errorf("restored the files, but no settings: %w", err)
	}
	for rel := range r.dirs {
		a, err := r.job.Admin.Lookup(ctx, dirsettings.Resolve(dir, rel))
		if err == nil && a.IsDir() {
			r.dirs[rel] = dirsettings.Restored
		} else if err != nil && !errors.Is(err, cfs.NotFound) && !errors.Is(err, cfs.NotDir) {
			return fmt.Errorf("restored the files, but no settings: %w", err)
		}
	}
	return nil
}

// restoreStaged lets restic write into a staging directory, and then replaces each name in one
// step. restic itself would remove or rewrite a file before it has the new one.
func (r *restoration) restoreStaged(ctx context.Context, dir string, seed cfs.Ino) error {
	s := r.job.newStaging(r.run)
	defer func() { s.remove(ctx, dir == "/" && r.result.Copied != nil && r.selection.contains(".")) }()
	files, err := s.create(ctx, seed)
	if err == nil {
		err = r.download(ctx, files, seed != 0)
	}
	var damaged map[cfs.Ino]bool
	if errors.Is(err, restic.ErrFilesFailed) {
		damaged, err = r.setAsideDamaged(ctx, files)
	}
	if err == nil {
		err = r.readSettings()
	}
	var missing []string
	if err == nil {
		missing, err = r.selection.missing(ctx, r.client, files)
	}
	if err != nil {
		return fmt.Errorf("%w; %q is unchanged", err, dir)
	}
	missing = slices.DeleteFunc(missing, func(name string) bool { return r.damaged.contains(r.result.Backup.Path, name) })
	for _, name := range missing {
		r.omitted = append(r.omitted, fmt.Sprintf("%q: it is not in the backup", name))
	}
	if r.result.Missing = len(missing); r.selection != nil && len(missing) == len(r.selection.paths)+len(r.selection.outside) {
		r.result.Copied = &treecopy.Result{Path: dir, KeptPaths: []string{}, LeftOut: []string{}}
		return nil
	}
	copied, err := s.copy(ctx, "replacing", treecopy.Job{
		Root: files, To: dir, Overwrite: r.opt.Overwrite, NoRead: r.opt.Overwrite, Parents: r.selection.parents(dir), LeftOut: r.leftOut,
		Omit: damaged, Failed: func(err error) { r.omitted = append(r.omitted, err.Error()) },
		Visit: func(d treecopy.Directory) {
			rel, _ := dirsettings.Relative(dir, d.Path)
			if _, ok := r.dirs[rel]; ok && d.Restored {
				r.dirs[rel] = dirsettings.Restored
			} else if ok && r.selection.contains(rel) {
				r.dirs[rel] = dirsettings.Kept
			}
		},
	})
	if err != nil && copied.Failed == 0 {
		return fmt.Errorf("%w; the restore is incomplete, and can be repeated", err)
	}
	r.filesErr = errors.Join(r.filesErr, err)
	for _, name := range copied.LeftOut {
		r.leftOut[name] = true
	}
	r.result.Copied = &copied
	return nil
}

// setAsideDamaged reports the files that restic has failed on, and returns their inodes below root.
func (r *restoration) setAsideDamaged(ctx context.Context, root cfs.Ino) (map[cfs.Ino]bool, error) {
	inodes, err := r.damaged.inodes(ctx, r.client, root)
	if err != nil {
		return nil, err
	}
	for _, rel := range slices.Sorted(maps.Keys(r.damaged.paths)) {
		r.omitted = append(r.omitted, fmt.Sprintf("%q and its hard links: restic could not restore it", dirsettings.Resolve(r.result.Path, rel)))
	}
	if r.damaged.settings && !r.opt.NoSettings {
		r.omitted = append(r.omitted, "volumes, quotas, grants and schedules: restic could not restore "+settingsName)
	}
	r.filesErr = cfs.Errorf("", cfs.IO, `%w: see its errors, and run "cfs backup verify"`, restic.ErrFilesFailed)
	return inodes, nil
}

// download runs restic on a directory of the cluster. With seeded, it deletes other files there.
func (r *restoration) download(ctx context.Context, root cfs.Ino, seeded bool) error {
	to := restic.Destination{Dir: r.dir, Delete: seeded, NoLock: r.opt.NoLock, Failed: r.damaged.add}
	session := r.client.Session()
	var filesErr error // It is returned only if the other files are sound.
	err := r.withMount(fuse.Options{Root: root}, func() error {
		if r.selection != nil {
			// The destination holds only what writePatterns has copied.
			to.IncludeFile, to.KeepExisting = filepath.Join(r.dir, patternsName), true
			if err := r.writePatterns(ctx, to.IncludeFile); err != nil {
				return err
			}
		}
		err := r.repo.Restore(ctx, r.result.Backup.ID, to)
		if errors.Is(err, restic.ErrFilesFailed) || err == nil && len(r.damaged.paths) > 0 {
			filesErr, err = restic.ErrFilesFailed, nil
		}
		return err
	})
	if err == nil {
		err = r.client.Flush(ctx)
	}
	if err == nil && r.client.Session() != session { // restic does not call fsync.
		err = cfs.Errorf("", cfs.IO, "the session expired, so written data may be lost")
	}
	return cmp.Or(err, filesErr)
}

// writePatterns writes restic's list for the selection. If that is long, it first copies what it
// can into the mounted destination, and leaves that out.
func (r *restoration) writePatterns(ctx context.Context, file string) error {
	if len(r.selection.paths) <= maxPatterns {
		return os.WriteFile(file, includePatterns(slices.Collect(maps.Keys(r.selection.paths))), 0o600)
	}
	return r.withRepository(ctx, r.repo, r.opt.NoLock, func(ctx context.Context, repository *os.Root) (err error) {
		c := &listCopier{progress: r.job.Restic.Progress}
		if c.from, err = repository.OpenRoot(path.Join(r.result.Backup.ID, filesName)); err != nil {
			return err
		}
		defer c.from.Close()
		if c.to, err = os.OpenRoot(filepath.Join(r.dir, filesName)); err != nil {
			return err
		}
		defer c.to.Close()
		if err := c.copyAll(ctx, r.selection); err != nil {
			return err
		}
		for rel, err := range c.failed {
			r.job.Restic.Warn(fmt.Sprintf("cannot restore %q: %v", dirsettings.Resolve(r.result.Backup.Path, rel), err))
			r.damaged.addPath(rel)
		}
		return os.WriteFile(file, includePatterns(slices.Collect(maps.Keys(c.rest))), 0o600)
	})
}

// readSettings reads the file that download has restored.
func (r *restoration) readSettings() error {
	r.settings, r.dirs = new(dirsettings.Settings), map[escaped]dirsettings.State{}
	if r.opt.NoSettings || r.damaged.settings {
		return nil
	}
	f, err := os.Open(filepath.Join(r.dir, settingsName))
	if err != nil {
		return err
	}
	defer f.Close()
	if r.settings, err = dirsettings.Parse(f); err != nil {
		return err
	}
	for _, rel := range r.settings.Paths() {
		r.dirs[rel] = dirsettings.Absent
	}
	return nil
}
