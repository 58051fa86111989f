package main

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/cmd/internal/cli"
	"github.com/claudefs/claudefs/fuse"
)

// defaultUmountTimeout is how long an unmount waits for the last flush.
const defaultUmountTimeout = time.Minute

// newUmountCmd makes `cfs umount`.
func newUmountCmd() *cobra.Command {
	var timeout time.Duration
	cmd := &cobra.Command{
		Use:   "umount MOUNTPOINT",
		Short: "unmount, and wait until dirty data is committed",
		Args:  cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			if timeout <= 0 {
				return cli.Usage("--timeout", "want a positive duration")
			}
			ctx, cancel := context.WithTimeout(cmd.Context(), timeout)
			defer cancel()
			return umount(ctx, args[0])
		},
	}
	cmd.Flags().DurationVar(&timeout, "timeout", defaultUmountTimeout, "maximum time for the unmount and the final flush; after it the command fails, but the daemon keeps flushing")
	return cmd
}

// umount unmounts path and waits for the daemon to commit its dirty data, until ctx ends.
func umount(ctx context.Context, path string) error {
	var lock *mountLock
	done := make(chan error, 1)
	// A path lookup blocks if it passes through a mount whose servers are down.
	go func() {
		var err error
		lock, err = detachMount(path)
		done <- err
	}()
	select {
	case err := <-done:
		if err != nil || lock == nil {
			return err
		}
		return lock.wait(ctx)
	case <-ctx.Done():
		return cfs.Errorf("unmount "+path, cfs.Timeout, "the file system is not responding and may still be mounted")
	}
}

// detachMount unmounts path. It returns the daemon's lock, or nil if there is no daemon to wait for.
func detachMount(path string) (*mountLock, error) {
	path, err := resolveMountpoint(path)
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
	return lock, nil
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
