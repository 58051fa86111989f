package nvme

import (
	"errors"
	"os"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/iopath"
)

func TestBlockDeviceAdmitsUdevAndCanVanish(t *testing.T) {
	r := newRig(t)
	file := r.file(deviceBytes(4))
	loop := loopDevice(t, file)
	disk, err := OpenDisk(loop, iopath.RingConfig{})
	if err != nil {
		t.Fatal(err)
	}
	defer disk.Close()
	udev, err := os.Open(loop)
	if err != nil {
		t.Fatal(err)
	}
	defer udev.Close()
	if err := unix.Flock(int(udev.Fd()), unix.LOCK_SH|unix.LOCK_NB); err != nil {
		t.Errorf("udev's lock: %v", err)
	}
	if _, err := openDevice(loop, iopath.NewBlocking(1), 0); !errors.Is(err, cfs.Busy) {
		t.Errorf("a second writer got %v, want Busy", err)
	}
	if disk.Gone() {
		t.Error("an attached device is gone")
	}
	// The kernel also sets the size of a removed device to zero.
	err = errors.Join(os.Truncate(file, 0), unix.IoctlSetInt(int(udev.Fd()), unix.LOOP_SET_CAPACITY, 0))
	if err != nil || !disk.Gone() {
		t.Errorf("a device without blocks is not gone, error %v", err)
	}
}
