package node

import (
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/cfs"
)

// makeUnwritable replaces path with a device that reads as blank and fails every write.
func makeUnwritable(t *testing.T, path string) {
	t.Helper()
	fd, err := unix.MemfdCreate("device", unix.MFD_CLOEXEC|unix.MFD_ALLOW_SEALING)
	check(t, err)
	t.Cleanup(func() { check(t, unix.Close(fd)) })
	check(t, unix.Ftruncate(fd, testDeviceBytes))
	_, err = unix.FcntlInt(uintptr(fd), unix.F_ADD_SEALS, unix.F_SEAL_WRITE)
	check(t, errors.Join(err, os.RemoveAll(path), os.Symlink(fmt.Sprintf("/proc/self/fd/%d", fd), path)))
}

// openAndClose opens a node's devices as a start does. It returns the working and the failed ones.
func openAndClose(t *testing.T, cfg Config) (working []cfs.DeviceID, failed []failedDevice) {
	t.Helper()
	cfg.Logger = slog.New(slog.DiscardHandler)
	dir, err := openDataDir(&cfg)
	check(t, err)
	defer dir.close()
	devices, err := openDevices(&cfg, dir)
	check(t, err)
	for _, c := range devices.opened {
		working = append(working, c.sb.Device)
	}
	check(t, devices.close())
	return working, devices.failures()
}

func TestFormatErrorFailsOneDevice(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	cfg := aloneConfig(t, dir)
	openAndClose(t, cfg)
	bad := filepath.Join(dir, "bad")
	makeUnwritable(t, bad)
	cfg.Devices = append(cfg.Devices, bad, makeDevice(t, filepath.Join(dir, "good"), testDeviceBytes))

	want := []cfs.DeviceID{cfs.MakeDeviceID(1, 0), cfs.MakeDeviceID(1, 1), cfs.MakeDeviceID(1, 2)}
	for range 2 {
		working, failed := openAndClose(t, cfg)
		if !slices.Equal(working, want) || len(failed) != 1 || failed[0].path != bad || failed[0].id != 0 {
			t.Errorf("working devices %v, want %v; failed: %v", working, want, failed)
		}
		if s := readState(t, cfg); len(s.entries()) != 3 || s.NextSlot != 3 {
			t.Errorf("node.json: %+v", s)
		}
	}
}

// Without the old entry the data directory would look new, and the next start would be refused.
func TestFormatErrorKeepsTheReplacedEntry(t *testing.T) {
	t.Parallel()
	cfg := aloneConfig(t, t.TempDir())
	cfg.Devices = cfg.Devices[:1]
	openAndClose(t, cfg)
	before := readState(t, cfg)
	makeUnwritable(t, cfg.Devices[0])
	for range 2 {
		if working, failed := openAndClose(t, cfg); len(working) != 0 || len(failed) != 2 {
			t.Errorf("working devices %v; failed: %v, want the old and the new disk", working, failed)
		}
		if after := readState(t, cfg); !reflect.DeepEqual(after, before) {
			t.Errorf("node.json: %+v, want %+v", after, before)
		}
	}
}
