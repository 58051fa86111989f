package filebackup

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/claudefs/claudefs/admin"
	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/cmd/cfs/internal/restic"
	"github.com/claudefs/claudefs/fuse"
	"github.com/claudefs/claudefs/internal/backup"
)

// runName matches the snapshots of runs.
var runName = regexp.MustCompile("^" + runPrefix + "[A-Z2-7]{26,}$")

// Created is the result of Create.
type Created struct {
	Backup
	NewRepository bool `json:"new_repository"`
}

// Create backs up a snapshot of a directory, and creates the repository if there is none. If the
// backup is complete, Create records it in the cluster and applies keep, unless that is zero.
func (j *Job) Create(ctx context.Context, dir string, keep restic.Retention) (_ *Created, err error) {
	settings, err := saveSettings(ctx, j.Admin, dir)
	if err != nil {
		return nil, err
	}
	if err := j.deleteAbandonedSnapshots(ctx); err != nil {
		j.Warn(fmt.Sprint("cannot delete the snapshot of a killed backup: ", err))
	}
	var result Created
	if _, err = List(ctx, j.Repository); errors.Is(err, restic.ErrNoRepository) {
		result.NewRepository, err = true, j.Repository.Init(ctx)
	}
	if err != nil {
		return nil, err
	}
	r, err := j.start(ctx)
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, r.close(ctx)) }()
	if err := os.WriteFile(filepath.Join(r.dir, settingsName), settings, 0o600); err != nil {
		return nil, err
	}
	if result.Backup, err = j.upload(ctx, r, dir); err != nil {
		return nil, err
	}
	if err := r.record(ctx, result.Backup); err != nil {
		j.Warn(fmt.Sprint("the backup is complete, but the cluster's status will not show it: ", err))
	}
	if keep != (restic.Retention{}) {
		if err := j.Repository.Forget(ctx, seriesTags(result.Identity, dir), keep); err != nil {
			return nil, fmt.Errorf("backup %.8s is complete, but removing old backups failed: %w", result.ID, err)
		}
	}
	return &result, nil
}

// upload runs restic on a temporary snapshot of dir.
func (j *Job) upload(ctx context.Context, r *run, dir string) (Backup, error) {
	identity := r.client.ClusterIdentity()
	if identity == (cfs.UUID{}) {
		return Backup{}, cfs.Errorf("", cfs.Busy, "the cluster is still forming")
	}
	defer func() { // A request that fails may still have taken the snapshot.
		ctx, cancel := cleanupContext(ctx)
		defer cancel()
		if _, err := j.Admin.DeleteSnapshot(ctx, dir, r.name); err != nil && !errors.Is(err, cfs.NotFound) {
			j.Warn(fmt.Sprintf("snapshot %s stays until the next backup: %v", r.name, err))
		}
	}()
	snapshot, err := j.Admin.CreateSnapshot(ctx, dir, r.name)
	if err != nil {
		return Backup{}, err
	}
	s := restic.Snapshot{Time: snapshot.Created, Host: r.client.ClusterID(), Tags: seriesTags(identity.String(), dir)}
	// Each snapshot has its own inode numbers, so restic would read every file again. Its flag
	// --ignore-inode also ignores the ctime, and would miss a change that keeps the size and mtime.
	err = r.withMount(fuse.Options{Root: snapshot.Root, ReadOnly: true, LiveInodes: true}, func() (err error) {
		s.Summary, err = j.Repository.Backup(ctx, restic.Source{Dir: r.dir, Names: []string{filesName, settingsName}, Host: s.Host, Tags: s.Tags})
		return err
	})
	s.ID = s.Summary.SnapshotID
	if errors.Is(err, restic.ErrIncomplete) {
		if tagErr := j.Repository.Tag(context.WithoutCancel(ctx), s.ID, incompleteTag); tagErr != nil {
			return Backup{}, fmt.Errorf(`%w, and marking the backup failed: %w; run "restic tag --add %s %.8s"`, err, tagErr, incompleteTag, s.ID)
		}
		err = fmt.Errorf("the backup is marked as incomplete: %w", err)
	}
	return newBackup(s), err
}

// record stores the time of a backup for the cluster's status and metrics.
func (r *run) record(ctx context.Context, b Backup) error {
	ctx, cancel := cleanupContext(ctx)
	defer cancel()
	value := backup.FileRecord{CreatedNS: b.Created.UnixNano(), Path: b.Path}.Encode()
	return r.client.SetXattr(ctx, cfs.Cred{}, cfs.RootIno, cfs.XattrFileBackup, value, 0)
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
