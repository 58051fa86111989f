package mountd

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/fuse"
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
