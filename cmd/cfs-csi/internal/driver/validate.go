package driver

import (
	"errors"
	"maps"
	"os"
	"slices"
	"strings"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/cfs"
)

// mountAttrs holds the mount options that can differ between the bind mounts of one class.
var mountAttrs = map[string]uint64{
	"rw": 0, "ro": unix.MOUNT_ATTR_RDONLY, "noexec": unix.MOUNT_ATTR_NOEXEC, "nosuid": unix.MOUNT_ATTR_NOSUID, "nodev": unix.MOUNT_ATTR_NODEV,
}

func invalid(format string, args ...any) error { return cfs.Errorf("", cfs.Invalid, format, args...) }

// checkParameters refuses the keys that are neither known nor added by Kubernetes.
func checkParameters(parameters map[string]string, known ...string) error {
	for key := range parameters {
		if !slices.Contains(known, key) && !strings.HasPrefix(key, "csi.storage.k8s.io/") && !strings.HasPrefix(key, "storage.kubernetes.io/") {
			return invalid("unknown parameter %q", key)
		}
	}
	return nil
}

// parseCapability returns the mount attributes that a capability asks for.
func parseCapability(c *csi.VolumeCapability) (attrs uint64, _ error) {
	mount := c.GetMount()
	if mount == nil {
		return 0, invalid("want a volume capability with the mode Filesystem")
	}
	if mount.FsType != "" && mount.FsType != "fuse.cfs" {
		return 0, invalid("invalid file system type %q: want none, or fuse.cfs", mount.FsType)
	}
	switch c.GetAccessMode().GetMode() {
	case csi.VolumeCapability_AccessMode_UNKNOWN:
		return 0, invalid("missing access mode")
	case csi.VolumeCapability_AccessMode_SINGLE_NODE_READER_ONLY, csi.VolumeCapability_AccessMode_MULTI_NODE_READER_ONLY:
		attrs = unix.MOUNT_ATTR_RDONLY
	}
	for _, option := range mount.MountFlags {
		attr, ok := mountAttrs[option]
		if !ok {
			return 0, invalid("invalid mount option %q: want one of %q, and set others on the class's mount", option, slices.Sorted(maps.Keys(mountAttrs)))
		}
		attrs |= attr
	}
	return attrs, nil
}

func checkCapabilities(all []*csi.VolumeCapability) error {
	if len(all) == 0 {
		return invalid("missing volume capabilities")
	}
	for _, c := range all {
		if _, err := parseCapability(c); err != nil {
			return err
		}
	}
	return nil
}

func checkCapacity(r *csi.CapacityRange) error {
	if size, limit := r.GetRequiredBytes(), r.GetLimitBytes(); size < 0 || limit != 0 && limit < size {
		return invalid("invalid capacity range from %d to %d bytes", size, limit)
	}
	return nil
}

func ignoreNotFound(err error) error {
	if errors.Is(err, os.ErrNotExist) {
		return nil
	}
	return err
}
