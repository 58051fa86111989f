package driver

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"slices"
	"time"

	"golang.org/x/sync/singleflight"
	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/mountctl"
	"github.com/claudefs/claudefs/internal/mountinfo"
	"github.com/claudefs/claudefs/internal/mountkeep"
)

const (
	// maxLossesLogged bounds the paths in a report of lost changes.
	maxLossesLogged = 16
	// backlogPoll is the pause between two queries about a volume that has uncommitted changes.
	backlogPoll = 200 * time.Millisecond
)

// unpublisher removes the bind mounts of pods that have ended.
type unpublisher struct {
	volumes volumeIndex
	commits singleflight.Group // by target, so that retries during an outage share a thread
}

// unpublish commits a volume's files, unmounts it, and removes the target if that is empty. It only
// logs a loss, because an error would keep the pod from ending and bring nothing back.
func (u *unpublisher) unpublish(ctx context.Context, target string, log *slog.Logger) error {
	switch m, mounted, err := mountinfo.At(target); {
	case err != nil:
		return err
	case m.IsClaudeFS():
		var lost error
		if !m.ReadOnly {
			if lost, err = u.awaitCommit(ctx, m); err != nil {
				return cfs.E("commit "+target, cfs.IO, err)
			}
		}
		if err := unix.Unmount(target, unix.MNT_DETACH|unix.UMOUNT_NOFOLLOW); err != nil {
			return os.NewSyscallError("umount", err)
		}
		u.volumes.prune()
		// The uncovered directory dates from the publication.
		if info, err := os.Lstat(target); err == nil {
			if paths := mountkeep.Losses(m.Dev, m.Root, info.ModTime()); len(paths) > 0 {
				lost = fmt.Errorf("the mount was recovered from a crash that affected %d paths: %q", len(paths), paths[:min(len(paths), maxLossesLogged)])
			}
		}
		if lost != nil {
			log.Error("changes that the pod did not sync may be lost", "target", target, "why", lost)
		}
	case mounted:
		return cfs.Errorf("", cfs.Conflict, "%s is a mount of type %s", target, m.Type)
	}
	return os.NewSyscallError("rmdir "+target, ignoreNotFound(unix.Rmdir(target)))
}

var errWriteBackFailed = errors.New("a write-back has failed (see the mounts pod's log)")

// awaitCommit waits until the changes in a bind mount are durable, or lost. A commit covers the
// whole class and needs the cluster, so it stops waiting once the daemon has none of this volume.
func (u *unpublisher) awaitCommit(ctx context.Context, m mountinfo.Mount) (lost, err error) {
	var committing <-chan singleflight.Result
	var result *singleflight.Result
	for {
		if !mountkeep.Served(m.Dev) {
			return errors.New("the mount has no daemon"), nil
		}
		status, err := mountkeep.ReadStatus(m.Dev, mountkeep.QueryBacklog)
		switch committed := result != nil && result.Err == nil; {
		case err == nil && (committed || !u.volumes.mayInclude(m, status.Dirty)):
			if u.volumes.mayInclude(m, status.Failed) {
				lost = errWriteBackFailed
			}
			return lost, nil
		case result != nil:
			lost, _ = result.Val.(error)
			return lost, result.Err
		case committing == nil:
			committing = u.commits.DoChan(m.Point, func() (any, error) { return commit(m.Point) })
		}
		select {
		case r := <-committing:
			result = &r
		case <-time.After(backlogPoll):
		case <-ctx.Done():
			return nil, errors.New("the volume has uncommitted changes; to give them up, delete this node's mounts pod")
		}
	}
}

// commit makes the changes in a mount durable. A directory that was deleted has none. It returns
// err if changes may still be pending, and lost if a write-back has failed for good. The daemon
// repeats such a failure, for all volumes of the class, until that file is synced or deleted.
func commit(point string) (lost, err error) {
	dir, err := os.Open(point)
	if errors.Is(err, unix.ESTALE) {
		return nil, nil
	} else if err != nil {
		return nil, ignoreNotFound(err)
	}
	defer dir.Close()
	pending := []error{unix.EAGAIN, unix.EINTR, unix.ENOSPC, unix.ECONNABORTED, unix.ENOTCONN}
	err = mountctl.Sync(dir)
	if err == nil || slices.ContainsFunc(pending, func(e error) bool { return errors.Is(err, e) }) {
		return nil, err
	}
	return fmt.Errorf("%w: %w", errWriteBackFailed, err), nil
}
