package nvme

import (
	"bytes"
	"errors"
	"os"
	"slices"
	"syscall"

	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/iopath"
)

// CheckBlank returns Exists unless the device's header area is blank. A block is blank if all its
// bytes are 0x00 or all are 0xFF; NVMe allows either for a block that was never written.
func CheckBlank(dev Device) error {
	path := dev.Info().Path
	mem, err := newScratch(HeaderAreaBytes)
	if err != nil {
		return err
	}
	defer mem.free()
	if err := dev.Read(mem.p, 0); err != nil {
		return err
	}
	for off := 0; off < len(mem.p); off += cfs.BlockSize {
		block := mem.p[off : off+cfs.BlockSize]
		if fill := block[0]; fill == 0 || fill == 0xff {
			if bytes.Count(block, block[:1]) == len(block) {
				continue
			}
			off += slices.IndexFunc(block, func(c byte) bool { return c != fill })
		}
		return cfs.Errorf("device "+path, cfs.Exists,
			"contains other data at offset %d: to erase it, run \"cfs-storaged format %s\"", off, path)
	}
	return nil
}

// Erase makes a device blank, whatever it holds. It zeroes the header area, and as many bytes at
// the end, where partition tables and RAID keep metadata. It is not a secure erase.
func Erase(dev Device) error {
	info := dev.Info()
	if least := HeaderAreaBytes + MinSegments*int64(DefaultSegment(info.SizeBytes)); info.SizeBytes < least {
		return cfs.Errorf("device "+info.Path, cfs.Invalid, "too small: %d bytes, want at least %d", info.SizeBytes, least)
	}
	zeros, err := newScratch(HeaderAreaBytes)
	if err != nil {
		return err
	}
	defer zeros.free()
	// The header area goes first, so that a crash cannot leave a valid device with a damaged end.
	for _, off := range []int64{0, info.SizeBytes - HeaderAreaBytes} {
		if err := dev.Write([]iopath.WriteOp{{P: zeros.p, Off: off}}); err != nil {
			return err
		}
		if err := dev.Flush(); err != nil {
			return err
		}
	}
	return nil
}

// CheckUnused returns Busy if path is a regular file that a process or a loop device has open. The
// lock that OpenDevice takes on a file excludes only other ClaudeFS processes. For other kinds of
// device OpenDevice's exclusive open is sufficient, and CheckUnused returns nil.
func CheckUnused(path string) error {
	op := "device " + path
	if kind, err := DeviceKind(path); err != nil || kind != KindFile {
		return err
	}
	f, err := os.OpenFile(path, os.O_RDWR, 0)
	if err != nil {
		return cfs.E(op, cfs.KindOf(err), bareCause(err))
	}
	defer f.Close()
	// The kernel grants a write lease only to the sole opener. Any other error means that leases
	// are unavailable here, which says nothing about the file.
	if _, err := unix.FcntlInt(f.Fd(), unix.F_SETLEASE, unix.F_WRLCK); errors.Is(err, syscall.EAGAIN) {
		return cfs.Errorf(op, cfs.Busy, "in use by another process or a loop device")
	}
	return nil
}
