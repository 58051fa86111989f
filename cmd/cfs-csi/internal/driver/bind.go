package driver

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/cmd/cfs-csi/internal/generation"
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
	class  generation.Class
	dir    string // absolute within the class
	target string
	attrs  uint64 // unix.MOUNT_ATTR_*
	group  int    // the group that gets the directory, or -1
	log    *slog.Logger
}

// publish binds the volume out of the class's current generation, unless the pod has it from an
// older one.
func (b bind) publish(ctx context.Context, u *unpublisher) error {
	number, err := b.class.Current()
	if err != nil {
		return err
	}
	if done, err := b.isInOlderGeneration(number); done || err != nil {
		return err
	}
	point := b.class.Point(number)
	class, _, err := mountinfo.At(point)
	if err != nil {
		return err
	}
	if !class.IsClaudeFS() || !mountkeep.Served(class.Dev) {
		return cfs.Errorf("", cfs.Unavailable, "no daemon serves %s: see the log of this node's mounts pod", point)
	}
	// openSource notices an unmount before the pin.
	unpin, err := b.class.Pin(number)
	if err != nil {
		return cfs.E("", cfs.Unavailable, err)
	}
	defer unpin()
	if err := b.bindFrom(ctx, class, u); err != nil {
		return err
	}
	u.volumes.learn(mountinfo.Mount{Dev: class.Dev, Root: b.dir, Point: b.target})
	return nil
}

// isInOlderGeneration reports whether the target has the volume from a generation other than the
// current one. kubelet repeats its requests after a restart.
func (b bind) isInOlderGeneration(current int) (bool, error) {
	table, err := mountinfo.Read()
	i := slices.IndexFunc(table, func(m mountinfo.Mount) bool { return m.Point == b.target && m.Root == b.dir })
	if i < 0 || !slices.ContainsFunc(generation.Mounts(table, b.class.Dir), func(g generation.Mount) bool {
		return g.Class == b.class && g.Number != current && g.Dev == table[i].Dev
	}) {
		return false, err
	}
	if b.attrs&unix.MOUNT_ATTR_RDONLY != 0 && !table[i].ReadOnly {
		return false, cfs.Errorf("", cfs.Exists, "the volume is mounted at %s with other options", b.target)
	}
	return true, nil
}

func (b bind) bindFrom(ctx context.Context, class mountinfo.Mount, u *unpublisher) error {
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
		if err := u.unpublish(ctx, b.target, b.log); err != nil {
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
