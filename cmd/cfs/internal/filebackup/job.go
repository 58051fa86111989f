package filebackup

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/claudefs/claudefs/admin"
	"github.com/claudefs/claudefs/client"
	"github.com/claudefs/claudefs/cmd/cfs/internal/dirsettings"
	"github.com/claudefs/claudefs/cmd/cfs/internal/restic"
	"github.com/claudefs/claudefs/fuse"
	"github.com/claudefs/claudefs/internal/mountinfo"
	"github.com/claudefs/claudefs/pki"
)

const (
	// The top level of a backup.
	filesName    = "files"
	settingsName = "settings.json"
	omittedName  = "omitted.json" // only if the backup has left something out
	// patternsName is restic's list of patterns. It is not a part of the backup.
	patternsName = "patterns"
	// repositoryName is the mount point of the repository.
	repositoryName = "repository"

	// runtimeDir holds the directories of runs. Unlike /tmp, it is not cleaned by age.
	runtimeDir = "/run"

	// runPrefix starts the name of a run, which its session, snapshot and directory share.
	runPrefix = "cfs-backup-"
	// mountSource identifies the mounts of runs.
	mountSource = "cfs-backup"
	// cleanupTimeout bounds each step that must also happen after an interrupt.
	cleanupTimeout = time.Minute
)

// escaped is a path or a pattern in a stored format.
type escaped = dirsettings.Escaped

// Job connects a cluster with a repository. All fields are required, and so is Client.Logger.
type Job struct {
	Admin          *admin.Client
	Client         client.Config
	ConnectTimeout time.Duration
	Restic         restic.Config // Its callbacks also receive the job's own reports.
}

// run holds the session and the temporary directory of one backup or restore.
type run struct {
	name, dir string
	lock      *os.File // of dir
	client    *client.Client
	log       *slog.Logger
}

func (j *Job) start(ctx context.Context) (*run, error) {
	if err := errors.Join(removeDeadMounts(), removeDeadRunDirs(runtimeDir)); err != nil {
		j.Restic.Warn(fmt.Sprint("cannot remove the mount of a killed backup: ", err))
	}
	r := &run{name: runPrefix + rand.Text(), log: j.Client.Logger}
	var err error
	if r.dir, err = makeRunDir(runtimeDir, r.name); err != nil { // A container may have no such place.
		r.dir, err = makeRunDir(os.TempDir(), r.name)
	}
	if err != nil {
		return nil, err
	}
	if r.lock, err = lockRunDir(r.dir); err != nil {
		return nil, errors.Join(err, removeRunDir(r.dir))
	}
	cfg := j.Client
	cfg.Name, cfg.CacheTTL, cfg.NoAtime, cfg.WriteBehind = pki.ThisMachine()+":"+r.name, client.DefaultCacheTTL, true, true
	cfg.Housekeeping = true
	ctx, cancel := context.WithTimeout(ctx, j.ConnectTimeout)
	defer cancel()
	if r.client, err = client.New(ctx, cfg); err != nil {
		return nil, errors.Join(err, removeRunDir(r.dir), r.lock.Close())
	}
	return r, nil
}

// makeRunDir creates the directory of a run, and returns its path without symbolic links, as restic
// sees it.
func makeRunDir(parent, name string) (string, error) {
	parent, err := filepath.Abs(parent)
	if err == nil {
		parent, err = filepath.EvalSymlinks(parent)
	}
	if err != nil {
		return "", err
	}
	dir := filepath.Join(parent, name)
	return dir, os.MkdirAll(filepath.Join(dir, filesName), 0o700)
}

func cleanupContext(ctx context.Context) (context.Context, context.CancelFunc) {
	return context.WithTimeout(context.WithoutCancel(ctx), cleanupTimeout)
}

func (r *run) close(ctx context.Context) error {
	ctx, cancel := cleanupContext(ctx)
	defer cancel()
	return errors.Join(r.client.Close(ctx), removeRunDir(r.dir), r.lock.Close())
}

// removeRunDir is not recursive, because the cluster may still be mounted in the directory.
func removeRunDir(dir string) error {
	for _, name := range slices.Concat(restic.HelperNames, []string{settingsName, omittedName, patternsName, repositoryName, filesName, ""}) {
		if err := os.Remove(filepath.Join(dir, name)); err != nil && !errors.Is(err, os.ErrNotExist) {
			return err
		}
	}
	return nil
}

// errMountLost means that restic may have seen an empty local directory instead of the cluster.
var errMountLost = errors.New("the temporary mount was removed while restic was running")

// withMount calls f while a directory of the cluster is mounted at filesName. It returns
// errMountLost if the mount did not last until f returned. This process serves the mount, so f must
// not open its regular files with package os: see createUnpolled.
func (r *run) withMount(opt fuse.Options, f func() error) error {
	point := filepath.Join(r.dir, filesName)
	server, err := fuse.Mount(fuse.Config{
		Mountpoint: point, Source: mountSource, Client: r.client, Options: opt, Logger: r.log,
	})
	if err != nil {
		return err
	}
	err = f()
	if m, _, found, findErr := mountinfo.Containing(point); findErr != nil || !found || m.Point != point || m.Source != mountSource {
		err = errors.Join(errMountLost, findErr, err)
	}
	return errors.Join(err, server.Unmount(), server.Close())
}

// withRepository calls f while a repository is mounted. The root has a directory for each backup,
// named by its ID. A run can do that only once.
func (r *run) withRepository(ctx context.Context, repo *restic.Repository, noLock bool, f func(context.Context, *os.Root) error) error {
	point := filepath.Join(r.dir, repositoryName)
	if err := os.Mkdir(point, 0o700); err != nil {
		return err
	}
	return repo.Mount(ctx, restic.MountOptions{Point: point, Source: mountSource, HelperDir: r.dir, NoLock: noLock}, func(ctx context.Context) error {
		root, err := os.OpenRoot(point)
		if err != nil {
			return err
		}
		defer root.Close()
		return f(ctx, root)
	})
}

// removeDeadMounts removes the mounts and directories of killed runs on this machine.
func removeDeadMounts() error {
	mounts, err := mountinfo.Read()
	var dirs []string // A run may have two mounts.
	for _, m := range mounts {
		if m.Source != mountSource || !errors.Is(syscall.Statfs(m.Point, new(syscall.Statfs_t)), syscall.ENOTCONN) {
			continue
		}
		dir := filepath.Dir(m.Point)
		var st syscall.Stat_t
		if syscall.Lstat(dir, &st) == nil && st.Uid == 0 && strings.HasPrefix(filepath.Base(dir), runPrefix) {
			dirs, err = append(dirs, dir), errors.Join(err, syscall.Unmount(m.Point, syscall.MNT_DETACH))
		}
	}
	for _, dir := range dirs {
		err = errors.Join(err, removeRunDir(dir))
	}
	return err
}

// lockRunDir marks a directory as in use until the result is closed, or the process ends.
func lockRunDir(dir string) (*os.File, error) {
	f, err := os.Open(dir)
	if err != nil {
		return nil, err
	}
	if err := syscall.Flock(int(f.Fd()), syscall.LOCK_EX|syscall.LOCK_NB); err != nil {
		return nil, errors.Join(err, f.Close())
	}
	return f, nil
}

// removeDeadRunDirs removes the directories of runs that were killed without leaving a mount. It
// spares new ones, which may not be locked yet.
func removeDeadRunDirs(parent string) (err error) {
	entries, _ := os.ReadDir(parent) // If it is unreadable, runs use another place.
	for _, e := range entries {
		if !e.IsDir() || !runName.MatchString(e.Name()) {
			continue
		}
		if info, err := e.Info(); err != nil || time.Since(info.ModTime()) < time.Minute {
			continue
		}
		dir := filepath.Join(parent, e.Name())
		if lock, lockErr := lockRunDir(dir); lockErr == nil {
			err = errors.Join(err, removeRunDir(dir), lock.Close())
		}
	}
	return err
}
