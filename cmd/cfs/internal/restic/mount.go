package restic

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"syscall"
)

// restic mounts only through the program fusermount, which a machine may lack. This process is
// root and needs no such help, so Mount puts links to this program first in restic's PATH.

// helperEnv tells this program that it runs in place of fusermount. It holds the mount's source.
const helperEnv = "CLAUDEFS_RESTIC_MOUNT"

// HelperNames are the links that Mount creates in MountOptions.HelperDir.
var HelperNames = []string{"fusermount", "fusermount3"}

// MountOptions say where to mount a repository. The paths are absolute.
type MountOptions struct {
	Point     string
	Source    string // identifies the mount in the mount table
	HelperDir string // a private directory; the caller removes HelperNames from it
	NoLock    bool   // see Destination
}

// Mount calls use while the repository is mounted, and readable only by root. The mount has a
// directory for each snapshot, named by its ID. The context of use ends if restic exits.
//
// The program must call RunMountHelper at its start.
func (r *Repository) Mount(ctx context.Context, opt MountOptions, use func(context.Context) error) error {
	program, err := os.Executable()
	for _, name := range HelperNames {
		if err == nil {
			err = os.Symlink(program, filepath.Join(opt.HelperDir, name))
		}
	}
	if err != nil {
		return err
	}
	server := &Repository{cfg: r.cfg, env: append(slices.Clone(r.env), helperEnv+"="+opt.Source, "PATH="+opt.HelperDir+":"+os.Getenv("PATH"))}
	serving, stop := context.WithCancelCause(ctx)
	mounted := make(chan struct{})
	announce := sync.OnceFunc(func() { close(mounted) })
	var wg sync.WaitGroup
	wg.Go(func() {
		err := server.runLocking(serving, "", func(line []byte) {
			if bytes.Contains(line, []byte(opt.Point)) { // "Now serving the repository at ..."
				announce()
			}
		}, "mount", "--path-template=%I", fmt.Sprint("--no-lock=", opt.NoLock), opt.Point)
		stop(cmp.Or(err, errors.New("the temporary mount of the repository was removed")))
	})
	select {
	case <-mounted:
		err = use(serving)
	case <-serving.Done():
	}
	if serving.Err() != nil {
		err = context.Cause(serving)
	}
	stop(nil)
	wg.Wait()
	_ = syscall.Unmount(opt.Point, syscall.MNT_DETACH) // restic has done it, unless it was killed.
	return err
}

// RunMountHelper does the work of fusermount if a restic that Mount has started runs this program
// under that name. It reports whether that is the case.
func RunMountHelper() (bool, error) {
	source := os.Getenv(helperEnv)
	if source == "" || len(os.Args) < 2 || !slices.Contains(HelperNames, filepath.Base(os.Args[0])) {
		return false, nil
	}
	point := os.Args[len(os.Args)-1]
	if slices.Contains(os.Args, "-u") {
		return true, os.NewSyscallError("umount", syscall.Unmount(point, syscall.MNT_DETACH))
	}
	var socket int
	if _, err := fmt.Sscan(os.Getenv("_FUSE_COMMFD"), &socket); err != nil {
		return true, fmt.Errorf("invalid _FUSE_COMMFD: %w", err)
	}
	dev, err := syscall.Open("/dev/fuse", syscall.O_RDWR, 0)
	if err != nil {
		return true, fmt.Errorf("open /dev/fuse: %w", err)
	}
	const flags = syscall.MS_RDONLY | syscall.MS_NOSUID | syscall.MS_NODEV | syscall.MS_NOEXEC
	options := fmt.Sprintf("fd=%d,rootmode=%o,user_id=%d,group_id=%d", dev, syscall.S_IFDIR, os.Getuid(), os.Getgid())
	if err := syscall.Mount(source, point, "fuse", flags, options); err != nil {
		return true, os.NewSyscallError("mount", err)
	}
	return true, os.NewSyscallError("sendmsg", syscall.Sendmsg(socket, []byte{0}, syscall.UnixRights(dev), nil, 0))
}
