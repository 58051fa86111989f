package nvme

import (
	"errors"
	"io"
	"io/fs"
	"os"
	"syscall"
)

// Gone reports whether the kernel has removed the device, as when its drive is pulled. A Disk does
// not recover from that: the drive returns as another device. Gone sends no command to the drive.
// An open file is never gone.
func (d *Disk) Gone() bool {
	if simulated, ok := d.Device.(interface{ Gone() bool }); ok {
		return simulated.Gone()
	}
	f := d.file()
	if f == nil || d.Info().Kind == KindFile {
		return false
	}
	if end, err := f.Seek(0, io.SeekEnd); err == nil && end == 0 {
		return true
	}
	// Before Linux 5.11, an open device may keep its size.
	info, err := f.Stat()
	if err != nil {
		return false
	}
	_, err = system.device("block", info.Sys().(*syscall.Stat_t).Rdev)
	return errors.Is(err, fs.ErrNotExist)
}

// file returns the disk's regular file or block device, or nil if the disk is simulated.
func (d *Disk) file() *os.File {
	switch dev := d.Device.(type) {
	case *hostDevice:
		return dev.f
	case *passthrough:
		return dev.block
	}
	return nil
}
