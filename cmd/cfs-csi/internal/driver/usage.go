package driver

import (
	"os"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/mountctl"
)

// readUsage returns the bytes and inodes of the volume at a mount point. It omits the inodes if the
// cluster is too old to report them.
func readUsage(point string) ([]*csi.VolumeUsage, error) {
	dir, err := os.Open(point)
	if err != nil {
		return nil, err
	}
	defer dir.Close()
	var st unix.Statfs_t
	if err := unix.Fstatfs(int(dir.Fd()), &st); err != nil {
		return nil, os.NewSyscallError("statfs", err)
	}
	entry := func(unit csi.VolumeUsage_Unit, scale int64, used, free uint64) *csi.VolumeUsage {
		return &csi.VolumeUsage{Unit: unit, Total: scale * int64(used+free), Available: scale * int64(free), Used: scale * int64(used)}
	}
	usage := []*csi.VolumeUsage{entry(csi.VolumeUsage_BYTES, st.Frsize, st.Blocks-st.Bfree, st.Bfree)}
	// statfs counts the inodes of the nearest volume with an inode quota, or else of the cluster.
	switch quota, err := mountctl.ReadQuota(dir, cfs.OwnerUser, 0); err {
	case nil:
		return append(usage, entry(csi.VolumeUsage_INODES, 1, quota.Volume.UsedInodes, st.Ffree)), nil
	case unix.EOPNOTSUPP:
		return usage, nil
	default:
		return nil, os.NewSyscallError("read the volume's usage", err)
	}
}
