package admin

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/backup"
	"github.com/claudefs/claudefs/internal/healthcheck"
	"github.com/claudefs/claudefs/internal/printable"
	"github.com/claudefs/claudefs/internal/units"
	"github.com/claudefs/claudefs/wire"
	"github.com/claudefs/claudefs/wire/wirepb"
)

// Backup is the cluster's record of a metadata backup. While it exists, the cluster retains the
// data that the backup refers to.
type Backup struct {
	ID        uint64    `json:"id"`
	Name      string    `json:"name"`  // the machine and the path that it was written to
	State     string    `json:"state"` // the name of a cfs.BackupState
	Scheduled bool      `json:"scheduled"`
	Created   time.Time `json:"created"`
	// HeldBytes is the freed data that this is the newest backup to retain.
	HeldBytes uint64 `json:"held_bytes"`
}

// BackupSummary sums up a cluster's backups.
type BackupSummary struct {
	Count     int    `json:"count"`   // complete backups
	LastNS    int64  `json:"last_ns"` // the time of the newest, or 0
	HeldBytes uint64 `json:"held_bytes"`
}

// BackupFile describes a backup file.
type BackupFile struct {
	ID        uint64    `json:"id"`
	Path      string    `json:"path"`
	Bytes     int64     `json:"bytes"`
	ClusterID string    `json:"cluster_id"`
	Created   time.Time `json:"created"`
	// MasterKey is set if the file is encrypted with the cluster's master key.
	MasterKey   bool   `json:"master_key"`
	Fingerprint string `json:"key_fingerprint"`
	// KeyFile is set if CreateBackup stored the key beside the file.
	KeyFile string `json:"key_file,omitempty"`
}

// BackupOptions modify CreateBackup.
type BackupOptions struct {
	// KeyFile holds the key that encrypts the backup. It must be empty if the cluster has a master
	// key. Otherwise the default is the backup's path with the suffix ".key", which is created if it
	// does not exist.
	KeyFile string
	// Progress, if set, is called on the caller's goroutine.
	Progress func(Progress)
}

// CreateBackup writes an encrypted backup of the cluster's metadata to a new file. The cluster
// retains the backup's data until RemoveBackup is called. A path in a mount of the same cluster is
// refused with cfs.Invalid.
func (c *Client) CreateBackup(ctx context.Context, path string, opt BackupOptions) (*BackupFile, error) {
	abs, err := filepath.Abs(path)
	if err != nil || path == "" || os.IsPathSeparator(path[len(path)-1]) {
		return nil, cfs.Errorf("", cfs.Usage, "invalid path %q: want the name of a new file", path)
	}
	host, _ := os.Hostname() // It only describes the backup.
	req := backup.Request{Path: path, Name: host + ":" + abs, Query: c.conn().Query}
	if opt.KeyFile != "" {
		if req.Key, err = backup.LoadKey(ctx, opt.KeyFile, ""); err != nil {
			return nil, err
		}
	}
	if opt.Progress != nil {
		req.Progress = func(bytes int64) {
			opt.Progress(Progress{Text: "writing the backup: " + units.Format(bytes), Done: uint64(bytes)})
		}
		req.Waiting = func() { opt.Progress(Progress{Text: "waiting for another backup to end or time out"}) }
	}
	r, err := backup.Take(ctx, c.callBackup, req)
	if err != nil {
		return nil, err
	}
	return &BackupFile{
		ID: r.ID, Path: path, Bytes: r.Size, ClusterID: r.ClusterID(), Created: backupTime(r.CreatedNS),
		MasterKey: r.MasterKey, Fingerprint: r.Fingerprint.String(), KeyFile: r.KeyFile,
	}, nil
}

func backupTime(ns int64) time.Time { return time.Unix(0, ns).UTC().Truncate(time.Second) }

func (c *Client) callBackup(ctx context.Context, req *wirepb.Backup, reply *wirepb.BackupReply) error {
	return c.conn().CallLeader(ctx, wire.OpBackup, req, reply)
}

// Backups returns the cluster's backup records, oldest first.
func (c *Client) Backups(ctx context.Context) ([]Backup, error) {
	a, err := c.conn().Query(ctx, &cfs.Query{Kind: cfs.QueryBackups})
	if err != nil {
		return nil, err
	}
	list := make([]Backup, len(a.Backups))
	for i, b := range a.Backups {
		list[i] = Backup{ID: b.ID, Name: b.Name, State: b.State.String(), Scheduled: b.Scheduled, Created: backupTime(b.CreatedNS), HeldBytes: b.HeldBytes}
	}
	return list, nil
}

// RemoveBackup deletes a backup's record, and frees the data that only it retained. A restore from
// its file then lacks the data that was overwritten or deleted after the backup.
func (c *Client) RemoveBackup(ctx context.Context, id uint64) error {
	return c.callBackup(ctx, &wirepb.Backup{Action: wirepb.Backup_REMOVE, Id: id}, &wirepb.BackupReply{})
}

// RemoveOlderBackups removes the backups whose IDs are at most id, and returns them. It refuses
// unless a newer backup is complete.
func (c *Client) RemoveOlderBackups(ctx context.Context, id uint64) ([]Backup, error) {
	all, err := c.Backups(ctx)
	if err != nil {
		return nil, err
	}
	if !slices.ContainsFunc(all, func(b Backup) bool { return b.ID > id && b.isComplete() }) {
		return nil, cfs.Errorf("", cfs.Conflict, `no complete backup is newer than %d: take one with "cfs admin backup --out FILE"`, id)
	}
	older := slices.DeleteFunc(all, func(b Backup) bool { return b.ID > id })
	for i, b := range older {
		// A schedule may have removed it meanwhile.
		if err := c.RemoveBackup(ctx, b.ID); err != nil && !errors.Is(err, cfs.NotFound) {
			return older[:i], err
		}
	}
	return older, nil
}

func (b Backup) isComplete() bool { return b.State == cfs.BackupComplete.String() }

// checkBackups reports the servers whose backup schedule is failing.
func (h *Health) checkBackups(v *survey) {
	for _, server := range v.servers {
		if text := server.Reply.GetBackupError(); text != "" {
			h.report(healthcheck.MetadataBackupFailing, "scheduled backups are failing on node %d: %s", server.Node.ID, printable.Error(errors.New(text)))
		}
	}
}
