package admin

import (
	"context"
	"errors"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/backup"
	"github.com/claudefs/claudefs/internal/healthcheck"
	"github.com/claudefs/claudefs/wire/wirepb"
)

// maxFileBackupAge is the age from which Health warns. The packaged alert has the same.
const maxFileBackupAge = 48 * time.Hour

// FileBackup describes the last complete run of "cfs backup create".
type FileBackup struct {
	LastNS int64  `json:"last_ns"` // the time of its snapshot, or 0 if there is no backup
	Path   string `json:"path"`    // the directory that it copied
}

// newFileBackup returns nil if the server did not report on backups of file data.
func newFileBackup(r *wirepb.StatusReply) *FileBackup {
	if r.FileBackup == nil {
		return nil
	}
	return &FileBackup{LastNS: r.FileBackup.CreatedNs, Path: string(r.FileBackup.Path)}
}

// checkFileBackup warns if a cluster that has files has no recent backup of them.
func (h *Health) checkFileBackup(v *survey) {
	b := newFileBackup(v.Reply)
	if b == nil || !v.FromLeader || v.Map.Level < cfs.LevelVolumes || v.Reply.Statfs.GetInodes() <= 1 {
		return
	}
	if b.LastNS == 0 {
		h.report(healthcheck.FileBackupOld, "file data has no backup")
	} else if age := time.Since(time.Unix(0, b.LastNS)); age > maxFileBackupAge {
		h.report(healthcheck.FileBackupOld, "the last backup of file data is %d days old", int(age.Hours()/24)).NextStep = action(healthcheck.FileBackupFailed)
	}
}

// fileBackupRuns returns the results of the backups of file data.
func (c *Client) fileBackupRuns(ctx context.Context, identity cfs.UUID) (backup.FileRuns, error) {
	read := func() (backup.FileRuns, error) {
		a, err := c.conn().Query(ctx, &cfs.Query{Kind: cfs.QueryGetXattr, Ino: cfs.RootIno, Name: backup.XattrFileRuns})
		if errors.Is(err, cfs.NoAttr) {
			return nil, nil
		} else if err != nil {
			return nil, err
		}
		return backup.DecodeFileRuns(a.Value), nil
	}
	runs, err := read()
	if err != nil {
		return nil, err
	}
	ended := map[cfs.SessionID]bool{}
	err = runs.DetectInterrupted(identity, func(id cfs.SessionID) (bool, error) {
		a, err := c.conn().Query(ctx, &cfs.Query{Kind: cfs.QuerySessions, Session: id - 1, Limit: 1})
		if err == nil && (len(a.Sessions) == 0 || a.Sessions[0].ID != id) {
			ended[id] = true
		}
		return true, err
	})
	if err != nil || len(ended) == 0 {
		return runs, err
	}
	// A run may have recorded its result and closed its session since the first read.
	if runs, err = read(); err != nil {
		return nil, err
	}
	return runs, runs.DetectInterrupted(identity, func(id cfs.SessionID) (bool, error) { return !ended[id], nil })
}

// checkFileBackupRuns warns of failed backups and of skipped files.
func (h *Health) checkFileBackupRuns(v *survey) {
	if err := v.fileBackupsErr; err != nil && !errors.Is(err, cfs.Denied) {
		h.report(healthcheck.StatusIncomplete, "the results of file backups are unknown: %v", err)
	}
	warn := func(code healthcheck.Code, describe func() (text, summary string)) {
		text, summary := describe()
		h.report(code, "%s", text).Summary = summary
	}
	for _, r := range v.fileBackups {
		if r.Failure != "" {
			warn(healthcheck.FileBackupFailed, r.DescribeFailure)
		}
		if r.Skipped.Count > 0 {
			warn(healthcheck.FileBackupSkipped, r.DescribeBackup)
		}
	}
}
