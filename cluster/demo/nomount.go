package demo

import (
	"errors"
	"fmt"
	"os"

	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/cluster"
	"github.com/claudefs/claudefs/internal/fusermount"
)

// placeholderText is the content of the file that replaces the mount point of an unmounted cluster.
const placeholderText = "This ClaudeFS demo cluster has no mount, because FUSE is unavailable.\n"

// whyNoMount returns the reason why this process cannot mount below dir, or "". It tries a mount,
// because the answer also depends on capabilities, seccomp filters and security modules.
func whyNoMount(dir string) (string, error) {
	const op = "try a FUSE mount"
	point, err := os.MkdirTemp(dir, "probe-")
	if err != nil {
		return "", cfs.E(op, cfs.KindOf(err), err)
	}
	defer os.Remove(point)
	if err := mountWithoutDaemon(point); err != nil {
		return fmt.Sprintf("FUSE is unavailable (%v)", err), nil
	}
	if err := fusermount.Unmount(point, unix.MNT_DETACH); err != nil {
		return "", cfs.Errorf(op, cfs.KindOf(err), "unmount %s: %w", point, err)
	}
	return "", nil
}

// mountWithoutDaemon creates a FUSE mount and closes its connection, so that no access can block.
func mountWithoutDaemon(point string) error {
	if os.Geteuid() != 0 {
		fd, err := fusermount.Mount(point, "ro")
		if err == nil {
			unix.Close(fd)
		}
		return err
	}
	dev, err := os.OpenFile("/dev/fuse", os.O_RDWR, 0)
	if err != nil {
		return err
	}
	defer dev.Close()
	options := fmt.Sprintf("fd=%d,rootmode=%o,user_id=0,group_id=0", dev.Fd(), unix.S_IFDIR)
	return os.NewSyscallError("mount", unix.Mount("probe", point, "fuse", unix.MS_NOSUID|unix.MS_NODEV, options))
}

// writePlaceholder creates a regular file at the mount point, so that every path below $CFS_MOUNT
// fails. If the variable were empty, "rm -r $CFS_MOUNT/docs" would remove /docs. If the path were
// free, "mkdir -p" would silently put the user's data on the local disk.
func writePlaceholder(c *cluster.Cluster) error {
	f, err := os.OpenFile(mountPoint(c), os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o444)
	if err == nil {
		_, err = f.WriteString(placeholderText)
		err = errors.Join(err, f.Close())
	}
	if err != nil {
		return cfs.E("reserve the mount point", cfs.KindOf(err), err)
	}
	return nil
}

// removePlaceholder removes the file of writePlaceholder, if there is one.
func removePlaceholder(c *cluster.Cluster) error {
	if c.MountOf(MountName) != nil {
		return nil // Opening a mount blocks while its servers are down.
	}
	// Root can overwrite the content. The file is still the demo's, because checkDir found none.
	if info, err := os.Lstat(mountPoint(c)); err != nil || !info.Mode().IsRegular() {
		return nil
	}
	return os.Remove(mountPoint(c))
}

// noMountInstructions lists what the user can try without a mount.
func noMountInstructions(c *cluster.Cluster, binary string) string {
	text := fmt.Sprintf(`
These work without a mount, after the "source" command above:
  %[1]s admin snapshot create / first
  %[1]s demo kill --dir %[2]s --node 1
  %[1]s demo restart --dir %[2]s --node 1
`, shellQuote(binary), shellQuote(c.Dir()))
	if port := nfsPort(c); port != "" {
		text += fmt.Sprintf("  nfs-ls 'nfs://127.0.0.1/?nfsport=%s&mountport=%[1]s'    # from libnfs\n", port)
	}
	return text + `To read and write files, use the Go SDK or a gateway ("demo up --with s3,nfs").
"cfs demo" runs its workloads through the SDK.
`
}
