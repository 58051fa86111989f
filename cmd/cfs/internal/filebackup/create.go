package filebackup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/claudefs/claudefs/admin"
	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/cmd/cfs/internal/dirsettings"
	"github.com/claudefs/claudefs/cmd/cfs/internal/exclude"
	"github.com/claudefs/claudefs/cmd/cfs/internal/restic"
	"github.com/claudefs/claudefs/fuse"
	"github.com/claudefs/claudefs/internal/backup"
	"github.com/claudefs/claudefs/internal/clustertime"
)

// runName matches the snapshots of runs.
var runName = regexp.MustCompile("^" + runPrefix + "[A-Z2-7]{26,}$")

// CreateOptions modify Create.
type CreateOptions struct {
	Keep    Retention // the zero value keeps every backup
	Exclude []string  // patterns; see exclude.Parse
	// MaxHoleBytes limits the holes in the files of each owner. 0 means no limit.
	MaxHoleBytes uint64
}

// Created is the result of Create.
type Created struct {
	Backup
	NewRepository bool     `json:"new_repository"`
	LeftOut       []string `json:"left_out"` // scratch volumes
}

// creation is one run of Create.
type creation struct {
	*run
	job        *Job
	opt        CreateOptions
	path       string // of the directory in the cluster
	exclusions exclude.List
	repo       *restic.Repository

	result Created
	// outcome is for the cluster's record. Each step first sets the Failure that its error means,
	// because the error itself may contain a secret.
	outcome backup.FileRun
}

// Create backs up a snapshot of a directory, and creates the repository if there is none. If the
// backup matches the snapshot, Create marks it as complete and applies the retention. It records
// every outcome in the cluster.
func (j *Job) Create(ctx context.Context, dir string, opt CreateOptions) (_ *Created, err error) {
	c := &creation{job: j, opt: opt, path: dir}
	if c.run, err = j.start(ctx); err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, c.close(ctx)) }()
	record := recorder{c.client, j.Admin, dir}
	_ = record.start(ctx) // If the cause lasts, the warning below reports it.
	if err = c.create(ctx); err == nil {
		c.outcome.Failure = ""
	} else if ctx.Err() != nil {
		c.outcome.Failure = "it was stopped"
	}
	if err := record.finish(ctx, c.outcome, c.result.Backup, c.exclusions); err != nil {
		j.Restic.Warn(fmt.Sprint("the cluster's status will not show this backup: ", err))
	}
	if err != nil {
		return nil, err
	}
	return &c.result, nil
}

func (c *creation) create(ctx context.Context) (err error) {
	c.outcome.Failure = "an exclusion is invalid"
	if c.exclusions, err = exclude.Parse(c.opt.Exclude, c.path); err != nil {
		return err
	}
	c.outcome.Failure = "cannot read the directory's settings"
	current, err := dirsettings.Read(ctx, c.job.Admin, c.path)
	if err != nil {
		return err
	}
	current.Drop(func(rel escaped) bool { return stagingPath.MatchString(dirsettings.Resolve(c.path, rel)) })
	settings, err := current.Encode()
	if err != nil {
		return err
	}
	if err := c.job.deleteAbandonedSnapshots(ctx); err != nil {
		c.job.Restic.Warn(fmt.Sprint("cannot delete the snapshot of a killed backup: ", err))
	}
	c.job.deleteAbandonedStaging(ctx, c.run)
	c.outcome.Failure = "cannot open the repository"
	if c.repo, err = restic.Open(ctx, c.job.Restic); err != nil {
		return err
	}
	list, err := List(ctx, c.repo)
	if errors.Is(err, restic.ErrNoRepository) {
		c.result.NewRepository, err = true, c.repo.Init(ctx)
	}
	if err != nil {
		return err
	}
	uploaded, err := c.upload(ctx, settings, list)
	if err != nil && uploaded.ID != "" {
		return fmt.Errorf("backup %.8s is marked as incomplete: %w", uploaded.ID, err)
	} else if err != nil {
		return err
	}
	c.outcome.Failure = "cannot mark the backup as complete"
	if c.result.Backup, err = c.markChecked(ctx, uploaded); err != nil {
		return fmt.Errorf("backup %.8s matches its snapshot, but is still marked as incomplete: %w", uploaded.ID, err)
	}
	if c.opt.Keep == (Retention{}) {
		return nil
	}
	c.outcome.Failure = "the backup is complete, but old ones could not be removed"
	now, err := c.job.Admin.TrustedTime(ctx)
	if err != nil {
		c.job.Restic.Warn(fmt.Sprint("not removing old backups: ", err))
		return nil
	}
	if err := c.opt.Keep.apply(ctx, c.repo, c.result.Backup, now, c.job.Restic.Warn); err != nil {
		return fmt.Errorf("backup %.8s is complete, but removing old backups failed: %w", c.result.ID, err)
	}
	return nil
}

// upload runs restic on a temporary snapshot, and checks the result against that snapshot. The
// backup has an ID if restic has saved one, even after an error.
func (c *creation) upload(ctx context.Context, settings []byte, earlier []Backup) (Backup, error) {
	c.outcome.Failure = "cannot take or list a snapshot"
	identity := c.client.ClusterIdentity()
	if identity == (cfs.UUID{}) {
		return Backup{}, cfs.Errorf("", cfs.Busy, "the cluster is still forming")
	}
	defer func() { // A request that fails may still have taken the snapshot.
		ctx, cancel := cleanupContext(ctx)
		defer cancel()
		if _, err := c.job.Admin.DeleteSnapshot(ctx, c.path, c.name); err != nil && !errors.Is(err, cfs.NotFound) {
			c.job.Restic.Warn(fmt.Sprintf("snapshot %s stays until the next backup: %v", c.name, err))
		}
	}()
	snapshot, err := c.job.Admin.CreateSnapshot(ctx, c.path, c.name)
	if err != nil {
		return Backup{}, err
	}
	inv, err := c.takeInventory(ctx, snapshot.Root)
	if err != nil {
		return Backup{}, err
	}
	c.outcome.Failure = "restic could not save the files"
	src, want, err := c.prepare(inv, settings)
	if err != nil {
		return Backup{}, err
	}
	src.Host, src.Tags = c.client.ClusterID(), append(src.Tags, seriesTags(identity.String(), c.path)...)
	src.Tags = append(src.Tags, fmt.Sprint(indexPrefix, snapshot.ID))
	// Retention and "latest" go by the date. restic's own has a finer resolution.
	if now, err := c.job.Admin.TrustedTime(ctx); err == nil && time.Since(now).Abs() > clustertime.Tolerance {
		src.Time = now
	}
	src.Parent = parent(earlier, Backup{Identity: identity.String(), Path: c.path})
	s := restic.Snapshot{Time: snapshot.Created, Host: src.Host, Tags: src.Tags}
	// Each snapshot has its own inode numbers, so restic would read every file again. Its flag
	// --ignore-inode also ignores the ctime, and would miss a change that keeps the size and mtime.
	err = c.withMount(fuse.Options{Root: snapshot.Root, ReadOnly: true, LiveInodes: true}, func() (err error) {
		s.Summary, err = c.repo.Backup(ctx, src)
		return err
	})
	s.ID = s.Summary.SnapshotID
	switch got := (totals{s.Summary.Files, s.Summary.Dirs(), s.Summary.Bytes}); {
	case errors.Is(err, errMountLost):
		c.outcome.Failure, c.outcome.Unreadable = errMountLost.Error(), backup.FileList{}
	case errors.Is(err, restic.ErrIncomplete), err == nil && c.outcome.Unreadable.Count > 0:
		c.outcome.Failure, err = restic.ErrIncomplete.Error(), cmp.Or(err, restic.ErrIncomplete)
	case err == nil && got != want:
		c.outcome.Failure, err = "the backup does not match its snapshot", fmt.Errorf("it has %v, but its snapshot has %v", got, want)
	}
	return newBackup(s), err
}

// takeInventory walks the snapshot, and reports what the backup will leave out.
func (c *creation) takeInventory(ctx context.Context, root cfs.Ino) (*inventory, error) {
	inv := &inventory{
		dirs: c.client, exclusions: c.exclusions, holes: holeBudget{maxBytes: c.opt.MaxHoleBytes},
		maxPathBytes: syscall.PathMax - len(filesName+"/\x00"), isRoot: c.path == "/", progress: c.job.Restic.Progress,
	}
	if err := inv.take(ctx, root); err != nil {
		return nil, err
	}
	for _, x := range c.exclusions {
		if !x.Used && strings.Contains(x.Text, "/") {
			c.job.Restic.Warn(fmt.Sprintf("--exclude %q matches nothing below %q", x.Text, c.path))
		}
	}
	for _, f := range inv.skipped {
		c.job.Restic.Warn(f.describe(c.path))
		c.outcome.Skipped.Add(dirsettings.Resolve(c.path, f.Path))
	}
	c.result.LeftOut = []string{}
	for _, rel := range inv.scratch {
		c.result.LeftOut = append(c.result.LeftOut, dirsettings.Resolve(c.path, rel))
	}
	return inv, nil
}

// prepare writes the local files of a backup. It returns the totals that restic must report.
func (c *creation) prepare(inv *inventory, settings []byte) (src restic.Source, want totals, err error) {
	src = restic.Source{Dir: c.dir, Names: []string{filesName}, Tags: []string{incompleteTag}}
	want = inv.totals
	add := func(name string, content []byte) {
		src.Names, want.files, want.bytes = append(src.Names, name), want.files+1, want.bytes+uint64(len(content))
		err = errors.Join(err, os.WriteFile(filepath.Join(c.dir, name), content, 0o600))
	}
	add(settingsName, settings)
	if len(c.exclusions)+len(inv.skipped)+len(inv.scratch) > 0 {
		add(omittedName, newOmitted(c.opt.Exclude, inv.skipped, inv.scratch).encode())
		src.Tags = append(src.Tags, fmt.Sprint(omittedPrefix, len(inv.skipped)))
	}
	var patterns restic.PatternFile
	top := filepath.Join(c.dir, filesName)
	addExclusions(&patterns, c.exclusions, top)
	for _, f := range inv.skipped {
		patterns.AddPath(dirsettings.Resolve(top, f.Path))
	}
	for _, name := range inv.staging {
		patterns.AddPath(filepath.Join(top, name))
	}
	src.ExcludeFile, src.TotalBytes = filepath.Join(c.dir, patternsName), want.bytes
	last := ""
	src.Failed = func(name string) {
		if name != last { // restic may report several errors for a file.
			c.outcome.Unreadable.Add(path.Join(c.path, strings.TrimPrefix(strings.TrimPrefix(name, "/"), filesName)))
		}
		last = name
	}
	return src, want, errors.Join(err, os.WriteFile(src.ExcludeFile, patterns, 0o600))
}

// parent returns the ID of the backup that restic takes unchanged files from, or "". That is the
// newest complete one of the series, unless a later one holds more.
func parent(list []Backup, series Backup) string {
	var best Backup
	for _, b := range list {
		if b.sameSeries(series) && (b.Complete || b.Bytes >= best.Bytes) {
			best = b
		}
	}
	return best.ID
}

// markChecked makes a backup complete, and returns it with its new ID.
func (c *creation) markChecked(ctx context.Context, b Backup) (Backup, error) {
	tagErr := c.repo.Retag(ctx, b.ID, incompleteTag, []string{checkedTag})
	list, err := List(ctx, c.repo)
	for _, marked := range list {
		if marked.original == b.ID && marked.Checked {
			marked.Created = b.Created
			return marked, nil
		}
	}
	return Backup{}, cmp.Or(tagErr, err, errors.New("restic did not change its tags"))
}

// deleteAbandonedSnapshots deletes the snapshots of runs that have no session. A run opens its
// session before it takes its snapshot, so the snapshots must be listed first.
func (j *Job) deleteAbandonedSnapshots(ctx context.Context) error {
	snapshots, err := j.Admin.Snapshots(ctx, "")
	snapshots = slices.DeleteFunc(snapshots, func(s admin.Snapshot) bool { return !runName.MatchString(s.Name) })
	if len(snapshots) == 0 {
		return err
	}
	sessions, err := j.Admin.Sessions(ctx)
	if err != nil {
		return err
	}
	for _, s := range snapshots {
		if slices.ContainsFunc(sessions, func(open admin.Session) bool { return strings.HasSuffix(open.Name, s.Name) }) {
			continue
		}
		if _, err := j.Admin.DeleteSnapshot(ctx, s.Path, s.Name); err != nil && !errors.Is(err, cfs.NotFound) {
			return err
		}
	}
	return nil
}
