// Package seccomptest runs test code under a seccomp filter that refuses io_uring, as Docker's
// default profile does.
package seccomptest

import (
	"os"
	"runtime"
	"syscall"
	"unsafe"

	"golang.org/x/sys/unix"
)

// WithoutIOURing calls f on a dedicated thread whose io_uring system calls fail with errno.
// Processes that f starts inherit the filter; goroutines that it starts do not. It returns an error
// if the filter cannot be installed.
func WithoutIOURing(errno syscall.Errno, f func()) error {
	result := make(chan error, 1)
	go func() {
		// A filter cannot be removed, so the thread stays locked. It must not exit either: that
		// would send the parent-death signal to processes that other tests started from it.
		runtime.LockOSThread()
		defer func() {
			close(result)
			select {}
		}()
		if err := installFilter(errno); err != nil {
			result <- err
			return
		}
		f()
	}()
	return <-result
}

func installFilter(errno syscall.Errno) error {
	// The three io_uring calls have consecutive numbers.
	filter := []unix.SockFilter{
		{Code: unix.BPF_LD | unix.BPF_W | unix.BPF_ABS}, // the system call's number
		{Code: unix.BPF_JMP | unix.BPF_JGE | unix.BPF_K, K: unix.SYS_IO_URING_SETUP, Jf: 2},
		{Code: unix.BPF_JMP | unix.BPF_JGT | unix.BPF_K, K: unix.SYS_IO_URING_REGISTER, Jt: 1},
		{Code: unix.BPF_RET | unix.BPF_K, K: unix.SECCOMP_RET_ERRNO | uint32(errno)},
		{Code: unix.BPF_RET | unix.BPF_K, K: unix.SECCOMP_RET_ALLOW},
	}
	if err := unix.Prctl(unix.PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0); err != nil {
		return os.NewSyscallError("prctl", err)
	}
	program := unix.SockFprog{Len: uint16(len(filter)), Filter: &filter[0]}
	if _, _, err := unix.Syscall(unix.SYS_SECCOMP, unix.SECCOMP_SET_MODE_FILTER, 0, uintptr(unsafe.Pointer(&program))); err != 0 {
		return os.NewSyscallError("seccomp", err)
	}
	return nil
}
