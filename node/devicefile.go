package node

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/units"
	"github.com/claudefs/claudefs/raftmeta"
)

// A server that is given no device stores its shards in a file in the data directory. Only the
// first start creates the file. If it disappears later, it is a failed device like any other.

// DefaultDeviceFileBytes is the default size of the device file. It is reduced to half of the free
// space if that is less.
const DefaultDeviceFileBytes = 16 << 30

const (
	deviceFileName     = "device.cfs"
	minDeviceFileBytes = 64 << 20
	// metadataReserveBytes is the least free space that the device file leaves for the replica.
	metadataReserveBytes = 512 << 20
)

func (c *Config) deviceFile() string { return filepath.Join(c.DataDir, deviceFileName) }

func (c *Config) hasDeviceFile() bool {
	_, err := os.Lstat(c.deviceFile())
	return err == nil
}

// defaultDevice selects the device file if no device is configured and the data directory has never
// had one. s is nil for a new directory. An existing file is used as it is.
func (c *Config) defaultDevice(s *state) error {
	if len(c.Devices) == 0 && s != nil && s.isNew() && c.hasDeviceFile() { // put back after a restore
		c.Devices = []string{c.deviceFile()}
	}
	if len(c.Devices) > 0 || c.DataDir == "" || s != nil && s.NextSlot > 0 {
		return nil
	}
	if used, err := raftmeta.HasState(filepath.Join(c.DataDir, raftDir)); used || err != nil {
		return err
	}
	c.Devices = []string{c.deviceFile()}
	_, err := os.Lstat(c.deviceFile())
	c.createDevice = errors.Is(err, fs.ErrNotExist)
	return nil
}

// recallDeviceFile keeps the device file in use when --device names only other devices, and finds
// it after the data directory was moved.
func (c *Config) recallDeviceFile(s *state) {
	at := slices.IndexFunc(s.Devices, func(e deviceEntry) bool { return e.Path == s.DeviceFile && !e.Left })
	path, err := filepath.Abs(c.deviceFile())
	if at < 0 || err != nil {
		return
	}
	c.Devices = slices.DeleteFunc(slices.Clone(c.Devices), func(p string) bool { return p == s.DeviceFile })
	if !c.names(path) {
		c.Devices = append(c.Devices, path)
	}
}

// deviceFileSize returns the size of a new device file, or an error if the disk is too full.
func (c *Config) deviceFileSize() (int64, error) {
	op := "create " + c.deviceFile()
	var st unix.Statfs_t
	if err := unix.Statfs(c.DataDir, &st); err != nil {
		return 0, cfs.E(op, cfs.KindOf(err), err)
	}
	free, size := int64(st.Bavail)*st.Bsize, c.DeviceFileBytes
	if size == 0 {
		size = max(minDeviceFileBytes, min(DefaultDeviceFileBytes, free/2))
	}
	if size > free-metadataReserveBytes {
		return 0, cfs.Errorf(op, cfs.NoSpace, "%s is free, but the file needs %s and the metadata %s: change --device-size or pass --device",
			units.Format(free), units.Format(size), units.Format(metadataReserveBytes))
	}
	return size &^ (1<<20 - 1), nil
}

// createDeviceFile allocates the whole file, so that a full disk cannot fail a write that the
// cluster has accepted. The caller holds the data directory's lock.
func (c *Config) createDeviceFile() error {
	path := c.deviceFile()
	partial := path + ".new"
	_ = os.Remove(partial) // left by a crash
	size, err := c.deviceFileSize()
	if err != nil {
		return err
	}
	f, err := os.OpenFile(partial, os.O_CREATE|os.O_EXCL|os.O_WRONLY, 0o600)
	if err != nil {
		return cfs.E("create the device file", cfs.KindOf(err), err)
	}
	defer os.Remove(partial)
	if err = unix.Fallocate(int(f.Fd()), 0, 0, size); errors.Is(err, unix.EOPNOTSUPP) {
		err = f.Truncate(size)
	}
	// Unlike a rename, a link never replaces a file. Saving node.json syncs the directory.
	if err = errors.Join(err, f.Sync(), f.Close()); err == nil {
		err = os.Link(partial, path)
	}
	if err != nil {
		return cfs.E("create "+path, cfs.KindOf(err), err)
	}
	c.Logger.Info("created a device file; data and metadata share a disk", "path", path, "size", units.Format(size))
	return nil
}

// sharesDisk reports whether the device at path is a file on the data directory's file system.
func (d *dataDir) sharesDisk(path string) bool {
	var device, dir unix.Stat_t
	return unix.Stat(path, &device) == nil && unix.Stat(d.path, &dir) == nil &&
		device.Mode&unix.S_IFMT == unix.S_IFREG && device.Dev == dir.Dev
}

// restrictDeviceFile closes a regular file that becomes a device to all but its owner. A file from
// truncate(1) would let every local user read the shards. Device nodes are left to udev.
func restrictDeviceFile(path string) error {
	info, err := os.Stat(path)
	if errors.Is(err, fs.ErrNotExist) { // a simulated device
		return nil
	}
	if err != nil || !info.Mode().IsRegular() || info.Mode()&0o077 == 0 {
		return err
	}
	return os.Chmod(path, info.Mode()&^0o077)
}
