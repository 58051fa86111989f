package kernel

import (
	"encoding/binary"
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

// notifyWithFault sends a notification whose body is followed by one byte at address 0.
func (c *Conn) notifyWithFault(code int32, body []byte) error {
	b := append(make([]byte, outHeaderBytes, outHeaderBytes+len(body)), body...)
	binary.LittleEndian.PutUint32(b, uint32(len(b)+1))
	binary.LittleEndian.PutUint32(b[4:], uint32(code))
	parts := [2]unix.Iovec{{Base: &b[0]}}
	parts[0].SetLen(len(b))
	parts[1].SetLen(1)
	c.mu.RLock()
	defer c.mu.RUnlock()
	if c.fd < 0 {
		return unix.ENODEV
	}
	if _, _, errno := unix.Syscall(unix.SYS_WRITEV, uintptr(c.fd), uintptr(unsafe.Pointer(&parts)), uintptr(len(parts))); errno != 0 {
		return os.NewSyscallError("notify the kernel", errno)
	}
	return nil
}
