package admin

import (
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/wire/wirepb"
)

const (
	// maxFileBackupAge is the age from which Health warns. The packaged alert has the same.
	maxFileBackupAge = 48 * time.Hour

	stepNoFileBackup  = `Run "cfs backup create / REPOSITORY", and enable claudefs-backup.timer.`
	stepOldFileBackup = `Check "journalctl -u claudefs-backup" on the machine that runs the backups.`
)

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
		h.warn(stepNoFileBackup, "file data has no backup")
	} else if age := time.Since(time.Unix(0, b.LastNS)); age > maxFileBackupAge {
		h.warn(stepOldFileBackup, "the last backup of file data is %d days old", int(age.Hours()/24))
	}
}
