package driver

import (
	"cmp"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/mountctl"
	"github.com/claudefs/claudefs/internal/mountinfo"
	"github.com/claudefs/claudefs/internal/mountkeep"
)

// resolveTarget returns a path as the mount table shows it. It does not examine the last component,
// which would block if that is a mount without a daemon.
func resolveTarget(target string) (string, error) {
	if !filepath.IsAbs(target) {
		return "", invalid("invalid target path %q: want an absolute path", target)
	}
	dir, name := filepath.Split(filepath.Clean(target))
	dir, err := filepath.EvalSymlinks(dir)
	return filepath.Join(dir, name), err
}

// bind describes the bind mount of a volume.
type bind struct {
	classPoint string // where the class is mounted
	dir        string // absolute within the class
	target     string
	attrs      uint64 // unix.MOUNT_ATTR_*
	group      int    // the group that gets the directory, or -1
	log        *slog.Logger
}

func (b bind) publish() error {
	class, _, err := mountinfo.At(b.classPoint)
	if err != nil {
		return err
	}
	if !class.IsClaudeFS() || !mountkeep.Served(class.Dev) {
		return cfs.Errorf("", cfs.Unavailable, "no daemon serves %s: see the log of this node's mounts pod", b.classPoint)
	}
	source, err := b.openSource(class)
	if err != nil {
		return err
	}
	defer unix.Close(source)
	// The attributes are set before the mount is attached, because a later change would not
	// propagate to kubelet's namespace.
	tree, err := unix.OpenTree(source, "", unix.OPEN_TREE_CLONE|unix.OPEN_TREE_CLOEXEC|unix.AT_EMPTY_PATH)
	if err != nil {
		return os.NewSyscallError("open_tree", err)
	}
	defer unix.Close(tree)
	if err := unix.MountSetattr(tree, "", unix.AT_EMPTY_PATH, &unix.MountAttr{Attr_set: b.attrs, Propagation: unix.MS_PRIVATE}); err != nil {
		return os.NewSyscallError("mount_setattr", err)
	}
	switch old, mounted, err := mountinfo.At(b.target); {
	case err != nil:
		return err
	case old.IsClaudeFS() && old.Dev != class.Dev && !mountkeep.Served(old.Dev):
		// The class has been mounted again.
		if err := unpublish(b.target, b.log); err != nil {
			return err
		}
	case old.Dev == class.Dev && old.Root == b.dir:
		return checkSameFlags(tree, b.target)
	case mounted:
		return cfs.Errorf("", cfs.Exists, "another volume is mounted at %s", b.target)
	}
	if err := b.setGroup(source); err != nil {
		return fmt.Errorf("set the group of %s: %w", b.dir, err)
	}
	if err := os.Mkdir(b.target, 0); err != nil && !errors.Is(err, os.ErrExist) {
		return err
	}
	return os.NewSyscallError("move_mount", unix.MoveMount(tree, "", unix.AT_FDCWD, b.target, unix.MOVE_MOUNT_F_EMPTY_PATH))
}

// openSource opens the volume's directory, and verifies that it lies in the class's mount.
func (b bind) openSource(class mountinfo.Mount) (int, error) {
	name := filepath.Join(class.Point, b.dir)
	fd, err := unix.Openat2(unix.AT_FDCWD, name, &unix.OpenHow{Flags: unix.O_DIRECTORY | unix.O_CLOEXEC, Resolve: unix.RESOLVE_NO_SYMLINKS})
	if errors.Is(err, unix.ELOOP) {
		return -1, invalid("the path %s has a symbolic link", b.dir)
	} else if err != nil {
		return -1, &os.PathError{Op: "open", Path: name, Err: err}
	}
	var st unix.Stat_t
	if err = unix.Fstat(fd, &st); err == nil && fmt.Sprint(unix.Major(st.Dev), ":", unix.Minor(st.Dev)) != class.Dev {
		err = cfs.Errorf("", cfs.Unavailable, "%s is not in the mount of its class", name)
	}
	if err != nil {
		return -1, errors.Join(err, unix.Close(fd))
	}
	return fd, nil
}

func checkSameFlags(tree int, target string) error {
	var want, got unix.Statfs_t
	if err := cmp.Or(unix.Fstatfs(tree, &want), unix.Statfs(target, &got)); err != nil || got.Flags == want.Flags {
		return err
	}
	return cfs.Errorf("", cfs.Exists, "the volume is mounted at %s with other options", target)
}

// setGroup makes the volume's top directory writable by the group, which new files inherit.
func (b bind) setGroup(dir int) error {
	if b.group < 0 {
		return nil
	}
	const bits = unix.S_ISGID | unix.S_IRWXG
	var st unix.Stat_t
	if err := unix.Fstat(dir, &st); err != nil || int(st.Gid) == b.group && st.Mode&bits == bits {
		return err
	}
	if err := unix.Fchown(dir, -1, b.group); err != nil {
		return err
	}
	return unix.Fchmod(dir, st.Mode&^unix.S_IFMT|bits)
}

// maxLossesLogged bounds the paths in a report of lost changes.
const maxLossesLogged = 16

// unpublish commits a volume's files, unmounts it, and removes the target if that is empty. It only
// logs a loss, because an error would keep the pod from ending and bring nothing back.
func unpublish(target string, log *slog.Logger) error {
	switch m, mounted, err := mountinfo.At(target); {
	case err != nil:
		return err
	case m.IsClaudeFS():
		lost := errors.New("the mount has no daemon")
		if mountkeep.Served(m.Dev) {
			if lost, err = commit(target); err != nil {
				return cfs.E("commit "+target, cfs.IO, err)
			}
		}
		if err := unix.Unmount(target, unix.MNT_DETACH|unix.UMOUNT_NOFOLLOW); err != nil {
			return os.NewSyscallError("umount", err)
		}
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
	return fmt.Errorf("a write-back in this class has failed (see the mounts pod's log): %w", err), nil
}
