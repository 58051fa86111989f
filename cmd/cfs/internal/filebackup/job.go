package filebackup

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"github.com/claudefs/claudefs/admin"
	"github.com/claudefs/claudefs/client"
	"github.com/claudefs/claudefs/cmd/cfs/internal/restic"
	"github.com/claudefs/claudefs/fuse"
	"github.com/claudefs/claudefs/internal/mountinfo"
	"github.com/claudefs/claudefs/pki"
)

const (
	// The top level of a backup.
	filesName    = "files"
	settingsName = "settings.json"

	// runPrefix starts the name of a run, which its session, snapshot and directory share.
	runPrefix = "cfs-backup-"
	// mountSource identifies the mounts of runs.
	mountSource = "cfs-backup"
	// cleanupTimeout bounds each step that must also happen after an interrupt.
	cleanupTimeout = time.Minute
)

// Job connects a cluster with a repository. All fields are required, and so is Client.Logger.
type Job struct {
	Admin          *admin.Client
	Client         client.Config
	ConnectTimeout time.Duration
	Repository     *restic.Repository
	Progress, Warn func(string)
}

// run holds the session and the temporary directory of one backup or restore.
type run struct {
	name, dir string
	client    *client.Client
	log       *slog.Logger
}

func (j *Job) start(ctx context.Context) (*run, error) {
	if err := removeDeadMounts(); err != nil {
		j.Warn(fmt.Sprint("cannot remove the mount of a killed backup: ", err))
	}
	r := &run{name: runPrefix + rand.Text(), log: j.Client.Logger}
	var err error
	if r.dir, err = filepath.Abs(filepath.Join(os.TempDir(), r.name)); err != nil {
		return nil, err
	}
	if err := os.MkdirAll(filepath.Join(r.dir, filesName), 0o700); err != nil {
		return nil, err
	}
	cfg := j.Client
	cfg.Name, cfg.CacheTTL, cfg.NoAtime, cfg.WriteBehind = pki.ThisMachine()+":"+r.name, client.DefaultCacheTTL, true, true
	ctx, cancel := context.WithTimeout(ctx, j.ConnectTimeout)
	defer cancel()
	if r.client, err = client.New(ctx, cfg); err != nil {
		return nil, errors.Join(err, removeRunDir(r.dir))
	}
	return r, nil
}

func cleanupContext(ctx context.Context) (context.Context, context.CancelFunc) {
	return context.WithTimeout(context.WithoutCancel(ctx), cleanupTimeout)
}

func (r *run) close(ctx context.Context) error {
	ctx, cancel := cleanupContext(ctx)
	defer cancel()
	return errors.Join(r.client.Close(ctx), removeRunDir(r.dir))
}

// removeRunDir is not recursive, because the cluster may still be mounted in the directory.
func removeRunDir(dir string) error {
	for _, name := range []string{settingsName, filesName, ""} {
		if err := os.Remove(filepath.Join(dir, name)); err != nil && !errors.Is(err, os.ErrNotExist) {
			return err
		}
	}
	return nil
}

// withMount calls f while a directory of the cluster is mounted at filesName.
func (r *run) withMount(opt fuse.Options, f func() error) error {
	server, err := fuse.Mount(fuse.Config{
		Mountpoint: filepath.Join(r.dir, filesName), Source: mountSource, Client: r.client, Options: opt,
		Transport: fuse.TransportDev, Logger: r.log,
	})
	if err != nil {
		return err
	}
	return errors.Join(f(), server.Unmount(), server.Close())
}

// removeDeadMounts removes the mounts and directories of killed runs on this machine.
func removeDeadMounts() error {
	mounts, err := mountinfo.Read()
	for _, m := range mounts {
		if !m.IsClaudeFS() || m.Source != mountSource || !errors.Is(syscall.Statfs(m.Point, new(syscall.Statfs_t)), syscall.ENOTCONN) {
			continue
		}
		dir := filepath.Dir(m.Point)
		var st syscall.Stat_t
		if syscall.Lstat(dir, &st) == nil && st.Uid == 0 && strings.HasPrefix(filepath.Base(dir), runPrefix) {
			err = errors.Join(err, syscall.Unmount(m.Point, syscall.MNT_DETACH), removeRunDir(dir))
		}
	}
	return err
}
