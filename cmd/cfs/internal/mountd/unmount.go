package mountd

import (
	"context"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/fuse"
	"github.com/claudefs/claudefs/internal/mountkeep"
)

// Unmount unmounts path. The returned function waits for the daemon's final flush and returns its
// result. It is nil if there is no daemon to wait for.
func Unmount(path string) (wait func(context.Context) error, err error) {
	path, err = resolveMountpoint(path)
	if err != nil {
		return nil, err
	}
	dev, err := mountDev(path)
	if err != nil {
		return nil, err
	}
	// Open the lock first: after the unmount, another mount may reuse the device number.
	lock := openMountLock(dev)
	if err := fuse.Unmount(path, false); err != nil || lock == nil {
		return nil, err
	}
	// The daemon keeps running if bind mounts remain.
	if more, err := fuse.Mounted(strings.Replace(dev, "-", ":", 1)); err != nil || more {
		return nil, errors.Join(err, lock.f.Close())
	}
	return lock.wait, nil
}

// resolveMountpoint follows the symbolic links in path. Unlike filepath.EvalSymlinks, it does not
// stat the mount's root, which would send a request to the cluster.
func resolveMountpoint(path string) (string, error) {
	op := "unmount " + path
	fd, err := unix.Open(filepath.Clean(path), unix.O_PATH|unix.O_CLOEXEC, 0)
	if err != nil {
		return "", cfs.E(op, cfs.KindOf(err), err)
	}
	defer unix.Close(fd)
	resolved, err := os.Readlink("/proc/self/fd/" + strconv.Itoa(fd))
	if err != nil {
		return "", cfs.E(op, cfs.KindOf(err), err)
	}
	return resolved, nil
}

// RemoveIfCrashed removes the mount at path if it waits for a new daemon. It leaves any other
// mount in place, and one with --keep-mounted, which is meant to wait.
func RemoveIfCrashed(path string, log *slog.Logger) error {
	m, err := findMount(path)
	if cfs.KindOf(err) == cfs.NotFound {
		return nil
	}
	if err != nil || mountkeep.Served(m.dev) {
		return err
	}
	if saved, err := mountkeep.ReadSettings(m.dev); err == nil && saved.KeepMounted {
		return nil
	}
	o, err := claimOrphan(path, log)
	if o == nil {
		return err
	}
	defer o.keeper.Close()
	return o.discard(log, errors.New("no daemon will follow"))
}
