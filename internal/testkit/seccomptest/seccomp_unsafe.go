// Package seccomptest runs test code under seccomp filters that refuse io_uring or namespaces, as
// Docker's default profile does.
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
		if err := unix.Prctl(unix.PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0); err != nil {
			result <- os.NewSyscallError("prctl", err)
			return
		}
		if err := DenyIOURing(errno); err != nil {
			result <- err
			return
		}
		f()
	}()
	return <-result
}

// DenyIOURing makes the io_uring system calls fail with errno on the calling thread and in the
// processes that it starts. The thread must stay locked, and needs CAP_SYS_ADMIN or no_new_privs.
func DenyIOURing(errno syscall.Errno) error {
	// The three io_uring calls have consecutive numbers.
	return installFilter([]unix.SockFilter{
		{Code: unix.BPF_LD | unix.BPF_W | unix.BPF_ABS}, // the system call's number
		{Code: unix.BPF_JMP | unix.BPF_JGE | unix.BPF_K, K: unix.SYS_IO_URING_SETUP, Jf: 2},
		{Code: unix.BPF_JMP | unix.BPF_JGT | unix.BPF_K, K: unix.SYS_IO_URING_REGISTER, Jt: 1},
		{Code: unix.BPF_RET | unix.BPF_K, K: unix.SECCOMP_RET_ERRNO | uint32(errno)},
		{Code: unix.BPF_RET | unix.BPF_K, K: unix.SECCOMP_RET_ALLOW},
	})
}

// DenyNamespaces is like DenyIOURing, but refuses to create or enter namespaces, with EPERM.
func DenyNamespaces() error {
	const (
		firstArgument  = 16 // offset of its low half in struct seccomp_data, if little-endian
		namespaceFlags = unix.CLONE_NEWNS | unix.CLONE_NEWCGROUP | unix.CLONE_NEWUTS |
			unix.CLONE_NEWIPC | unix.CLONE_NEWUSER | unix.CLONE_NEWPID | unix.CLONE_NEWNET
	)
	return installFilter([]unix.SockFilter{
		{Code: unix.BPF_LD | unix.BPF_W | unix.BPF_ABS}, // the system call's number
		// A filter cannot read the flags of clone3. After ENOSYS, the C library uses clone.
		{Code: unix.BPF_JMP | unix.BPF_JEQ | unix.BPF_K, K: unix.SYS_CLONE3, Jf: 1},
		{Code: unix.BPF_RET | unix.BPF_K, K: unix.SECCOMP_RET_ERRNO | uint32(unix.ENOSYS)},
		{Code: unix.BPF_JMP | unix.BPF_JEQ | unix.BPF_K, K: unix.SYS_UNSHARE, Jt: 4},
		{Code: unix.BPF_JMP | unix.BPF_JEQ | unix.BPF_K, K: unix.SYS_SETNS, Jt: 3},
		{Code: unix.BPF_JMP | unix.BPF_JEQ | unix.BPF_K, K: unix.SYS_CLONE, Jf: 3},
		{Code: unix.BPF_LD | unix.BPF_W | unix.BPF_ABS, K: firstArgument},
		{Code: unix.BPF_JMP | unix.BPF_JSET | unix.BPF_K, K: namespaceFlags, Jf: 1},
		{Code: unix.BPF_RET | unix.BPF_K, K: unix.SECCOMP_RET_ERRNO | uint32(unix.EPERM)},
		{Code: unix.BPF_RET | unix.BPF_K, K: unix.SECCOMP_RET_ALLOW},
	})
}

func installFilter(filter []unix.SockFilter) error {
	program := unix.SockFprog{Len: uint16(len(filter)), Filter: &filter[0]}
	if _, _, err := unix.Syscall(unix.SYS_SECCOMP, unix.SECCOMP_SET_MODE_FILTER, 0, uintptr(unsafe.Pointer(&program))); err != 0 {
		return os.NewSyscallError("seccomp", err)
	}
	return nil
}
