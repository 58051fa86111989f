package iopath

// This file works around a Linux bug that truncates the data address of an NVMe command.
//
// A command that cannot start at once, as during a controller reset, is retried by an io_uring
// worker thread. If that worker was created on return from an interrupt, a kernel built with
// CONFIG_X86_X32_ABI mistakes it for a 32-bit process, and the NVMe driver keeps only the low 32
// bits of an address outside the registered buffers. The command fails with EFAULT, or transfers
// the wrong memory if something is mapped there, such as the executable. The ioctl interface runs
// in the caller's thread and is not affected, so it takes the commands of both cases.

import (
	"unsafe"

	"golang.org/x/sys/unix"
)

// commandIoctls has NVME_IOCTL_IO64_CMD and NVME_IOCTL_ADMIN64_CMD.
var commandIoctls = map[CommandSet]uintptr{CommandIO: 0xC0504E48, CommandAdmin: 0xC0504E47}

// mappedIfTruncated reports whether the low 32 bits of p's address point to other mapped memory.
func mappedIfTruncated(p []byte) bool {
	low := uint64(uint32(address(p)))
	if len(p) == 0 || low == address(p) {
		return false
	}
	var resident byte
	page := uintptr(low) &^ uintptr(unix.Getpagesize()-1)
	_, _, errno := unix.RawSyscall(unix.SYS_MINCORE, page, 1, uintptr(unsafe.Pointer(&resident)))
	return errno != unix.ENOMEM
}

// sendByIoctl runs one command and stores the kernel's result as the ring would.
func (r *Ring) sendByIoctl(f File, set CommandSet, cmd *Command) {
	r.mu.Lock()
	closed := r.closed
	r.mu.Unlock()
	if closed {
		cmd.res = -int32(unix.ESHUTDOWN)
		return
	}
	// This is struct nvme_passthru_cmd64.
	arg := struct {
		nvmeCommand
		result uint64
	}{nvmeCommand: cmd.encode()}
	status, _, errno := unix.Syscall(unix.SYS_IOCTL, uintptr(f.fd), commandIoctls[set], uintptr(unsafe.Pointer(&arg)))
	if errno == 0 {
		cmd.res, cmd.Result = int32(status), arg.result
	} else {
		cmd.res = -int32(asRingError(errno))
	}
}

// asRingError returns the error that the ring has for the cause of an ioctl's error.
func asRingError(errno unix.Errno) unix.Errno {
	switch errno {
	case unix.ENOTTY:
		return unix.EOPNOTSUPP
	case unix.EAGAIN:
		// A drive with multipath has no live controller. The ring's EAGAIN would mean that the
		// command should be repeated at once, which never ends if the drive was pulled.
		return unix.EINVAL
	}
	return errno
}
