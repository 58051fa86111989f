package filebackup

import (
	"context"
	"errors"
	"math"
	"slices"
	"time"

	"github.com/claudefs/claudefs/admin"
	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client"
	"github.com/claudefs/claudefs/cmd/cfs/internal/dirsettings"
	"github.com/claudefs/claudefs/cmd/cfs/internal/exclude"
	"github.com/claudefs/claudefs/internal/backup"
)

// recordLockTimeout bounds the wait for the lock on the record. Any user who can open the root
// directory can hold a conflicting lock, so a run continues without it.
const recordLockTimeout = 5 * time.Second

// recorder stores the outcomes of a directory's backups in the cluster, for its status, events and
// metrics.
type recorder struct {
	client *client.Client
	admin  *admin.Client
	dir    string
}

// start records that a run is active, so that the cluster notices if it dies.
func (r recorder) start(ctx context.Context) error {
	return r.update(ctx, func(_ context.Context, own *backup.FileRun, others backup.FileRuns) backup.FileRuns {
		own.Active = &backup.ActiveRun{Identity: r.client.ClusterIdentity().String(), Session: r.client.Session(), StartedNS: time.Now().UnixNano()}
		return others
	})
}

// finish records the outcome of a run, and its backup if that is complete. A complete backup also
// ends the warnings about directories that it covers, and about those that no longer exist.
func (r recorder) finish(ctx context.Context, outcome backup.FileRun, b Backup, excluded exclude.List) error {
	var lastErr error
	err := r.update(ctx, func(ctx context.Context, own *backup.FileRun, others backup.FileRuns) backup.FileRuns {
		own.Active, own.EndedNS, own.Failure, own.Unreadable = nil, time.Now().UnixNano(), outcome.Failure, outcome.Unreadable
		if !b.Complete {
			return others
		}
		own.Skipped = outcome.Skipped
		last := backup.FileRecord{CreatedNS: b.Created.UnixNano(), Path: b.Path}
		lastErr = r.client.SetXattr(ctx, cfs.Cred{}, cfs.RootIno, cfs.XattrFileBackup, last.Encode(), 0)
		return slices.DeleteFunc(others, func(other backup.FileRun) bool {
			if other.Active != nil || other.Failure == "" && other.Skipped.Count == 0 {
				return false
			}
			rel, inside := dirsettings.Relative(r.dir, string(other.Path))
			if inside && !excluded.Cover(exclude.SplitPath(string(rel))) && other.EndedNS < b.started.UnixNano() {
				return true
			}
			a, err := r.admin.Lookup(ctx, string(other.Path))
			return errors.Is(err, cfs.NotFound) || errors.Is(err, cfs.NotDir) || err == nil && !a.IsDir()
		})
	})
	return errors.Join(err, lastErr)
}

// update lets change modify this directory's entry and select the others. It runs even if ctx has
// ended.
func (r recorder) update(ctx context.Context, change func(context.Context, *backup.FileRun, backup.FileRuns) backup.FileRuns) (err error) {
	ctx, cancel := cleanupContext(ctx)
	defer cancel()
	locking, stop := context.WithTimeout(ctx, recordLockTimeout)
	defer stop()
	lock := cfs.Lock{Kind: cfs.LockPosix, Type: cfs.LockWrite, Owner: 1, Start: math.MaxInt64 - 2, End: math.MaxInt64 - 1}
	if r.client.SetLock(locking, cfs.RootIno, lock, true) == nil {
		lock.Type = cfs.LockNone
		defer func() { err = errors.Join(err, r.client.SetLock(ctx, cfs.RootIno, lock, false)) }()
	}
	value, err := r.client.GetXattr(ctx, cfs.RootIno, backup.XattrFileRuns)
	if err != nil && !errors.Is(err, cfs.NoAttr) {
		return err
	}
	runs, own := backup.DecodeFileRuns(value), backup.FileRun{Path: []byte(r.dir)}
	err = runs.DetectInterrupted(r.client.ClusterIdentity(), func(id cfs.SessionID) (bool, error) {
		if id == r.client.Session() {
			return true, nil
		}
		sessions, err := r.admin.Sessions(ctx)
		return slices.ContainsFunc(sessions, func(s admin.Session) bool { return s.ID == id }), err
	})
	if err != nil {
		return err
	}
	if i := slices.IndexFunc(runs, func(run backup.FileRun) bool { return string(run.Path) == r.dir }); i >= 0 {
		own = runs[i]
		runs = slices.Delete(runs, i, i+1)
	}
	runs = change(ctx, &own, runs)
	if err := r.client.SetXattr(ctx, cfs.Cred{}, cfs.RootIno, backup.XattrFileRuns, append(runs, own).Encode(), 0); err != nil {
		return err
	}
	return r.client.Flush(ctx)
}
