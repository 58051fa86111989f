package kernel

import (
	"os"
	"unsafe"

	"golang.org/x/sys/unix"
)

// FUSE_DEV_IOC_BACKING_OPEN and FUSE_DEV_IOC_BACKING_CLOSE of linux/fuse.h.
const (
	iocBackingOpen  = 0x4010e501
	iocBackingClose = 0x4004e502
)

// OpenBacking registers a local file as a backing file, and returns its ID for replies to OPEN. It
// fails with EPERM without CAP_SYS_ADMIN, and with ELOOP for a file on a stacked file system.
func (c *Conn) OpenBacking(fd int) (int32, error) {
	arg := struct {
		fd, flags int32
		padding   uint64
	}{fd: int32(fd)}
	c.mu.RLock()
	defer c.mu.RUnlock()
	if c.fd < 0 {
		return 0, unix.ENODEV
	}
	id, _, errno := unix.Syscall(unix.SYS_IOCTL, uintptr(c.fd), iocBackingOpen, uintptr(unsafe.Pointer(&arg)))
	if errno != 0 {
		return 0, os.NewSyscallError("register a backing file", errno)
	}
	return int32(id), nil
}

// CloseBacking unregisters a backing file. Handles that use it keep it.
func (c *Conn) CloseBacking(id int32) error {
	c.mu.RLock()
	defer c.mu.RUnlock()
	if c.fd < 0 {
		return nil // The IDs have ended with the connection.
	}
	if _, _, errno := unix.Syscall(unix.SYS_IOCTL, uintptr(c.fd), iocBackingClose, uintptr(unsafe.Pointer(&id))); errno != 0 {
		return os.NewSyscallError("unregister a backing file", errno)
	}
	return nil
}
