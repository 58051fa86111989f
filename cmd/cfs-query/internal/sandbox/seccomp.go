package sandbox

import (
	"fmt"
	"math"
	"os"
	"runtime"

	"golang.org/x/sys/unix"
)

// Offsets in struct seccomp_data. An argument's low half comes first on both architectures.
const (
	numberOffset = 0
	archOffset   = 4
	argsOffset   = 16
)

// Older system calls, which arm64 does not have.
const (
	amd64Stat  = 4
	amd64Lstat = 6
)

// allowedCalls may have any arguments.
var allowedCalls = []uint32{
	// Files that are open, and attributes.
	unix.SYS_READ, unix.SYS_PREAD64, unix.SYS_READV, unix.SYS_WRITE, unix.SYS_PWRITE64, unix.SYS_WRITEV, unix.SYS_LSEEK,
	unix.SYS_FSYNC, unix.SYS_FDATASYNC, unix.SYS_CLOSE, unix.SYS_FSTAT, unix.SYS_NEWFSTATAT, unix.SYS_STATX, unix.SYS_GETCWD,
	// Memory.
	unix.SYS_BRK, unix.SYS_MMAP, unix.SYS_MUNMAP, unix.SYS_MREMAP, unix.SYS_MPROTECT, unix.SYS_MADVISE,
	// Threads and signals.
	unix.SYS_FUTEX, unix.SYS_SET_ROBUST_LIST, unix.SYS_RSEQ, unix.SYS_SCHED_YIELD, unix.SYS_SCHED_GETAFFINITY, unix.SYS_GETCPU,
	unix.SYS_GETPID, unix.SYS_GETTID, unix.SYS_RT_SIGACTION, unix.SYS_RT_SIGPROCMASK, unix.SYS_RT_SIGRETURN, unix.SYS_SIGALTSTACK,
	unix.SYS_RESTART_SYSCALL, unix.SYS_EXIT, unix.SYS_EXIT_GROUP,
	// Time, randomness and the Go runtime's poller.
	unix.SYS_CLOCK_GETTIME, unix.SYS_GETTIMEOFDAY, unix.SYS_NANOSLEEP, unix.SYS_CLOCK_NANOSLEEP, unix.SYS_GETRANDOM, unix.SYS_SYSINFO,
	unix.SYS_EPOLL_CREATE1, unix.SYS_EPOLL_CTL, unix.SYS_EPOLL_PWAIT, unix.SYS_EVENTFD2,
}

// rule returns action for a system call if its argument arg, masked, equals value.
type rule struct {
	call, arg, mask, value uint32
	action                 uint32
}

// rules returns the filter's rules. The first one that matches decides.
func rules(writable bool) []rule {
	const allow = unix.SECCOMP_RET_ALLOW
	// Before Linux 6.2, Landlock lets O_RDONLY|O_TRUNC empty a file that may only be read.
	const writeFlags = unix.O_ACCMODE | unix.O_CREAT | unix.O_TRUNC
	list := []rule{
		{unix.SYS_OPENAT, 2, writeFlags, 0, allow},
		{unix.SYS_CLONE, 0, unix.CLONE_THREAD, unix.CLONE_THREAD, allow},
		{unix.SYS_TGKILL, 0, math.MaxUint32, uint32(os.Getpid()), allow},
		{unix.SYS_FCNTL, 1, math.MaxUint32, unix.F_GETFL, allow},
		{unix.SYS_FCNTL, 1, math.MaxUint32, unix.F_SETFD, allow},
		// A filter cannot read the flags of clone3. After ENOSYS, the C library uses clone.
		{call: unix.SYS_CLONE3, action: unix.SECCOMP_RET_ERRNO | uint32(unix.ENOSYS)},
	}
	if writable {
		list = append(list,
			rule{unix.SYS_OPENAT, 2, unix.O_ACCMODE, unix.O_WRONLY, allow},
			rule{unix.SYS_FCNTL, 1, math.MaxUint32, unix.F_SETLK, allow},
			rule{call: unix.SYS_FTRUNCATE, action: allow})
	}
	if runtime.GOARCH == "amd64" {
		list = append(list, rule{call: amd64Stat, action: allow}, rule{call: amd64Lstat, action: allow})
	}
	for _, call := range allowedCalls {
		list = append(list, rule{call: call, action: allow})
	}
	return list
}

// filterSyscalls makes every system call that no rule matches fail with EPERM, in all threads.
func filterSyscalls(writable bool) error {
	arch, ok := map[string]uint32{"amd64": unix.AUDIT_ARCH_X86_64, "arm64": unix.AUDIT_ARCH_AARCH64}[runtime.GOARCH]
	if !ok {
		return fmt.Errorf("no seccomp filter for the architecture %s", runtime.GOARCH)
	}
	const (
		load    = unix.BPF_LD | unix.BPF_W | unix.BPF_ABS
		and     = unix.BPF_ALU | unix.BPF_AND | unix.BPF_K
		ifEqual = unix.BPF_JMP | unix.BPF_JEQ | unix.BPF_K
		ret     = unix.BPF_RET | unix.BPF_K
	)
	filter := []unix.SockFilter{
		{Code: load, K: archOffset},
		{Code: ifEqual, K: arch, Jt: 1},
		{Code: ret, K: unix.SECCOMP_RET_KILL_PROCESS},
	}
	for _, r := range rules(writable) {
		filter = append(filter, []unix.SockFilter{
			{Code: load, K: numberOffset},
			{Code: ifEqual, K: r.call, Jf: 4},
			{Code: load, K: argsOffset + 8*r.arg},
			{Code: and, K: r.mask},
			{Code: ifEqual, K: r.value, Jf: 1},
			{Code: ret, K: r.action},
		}...)
	}
	return installFilter(append(filter, unix.SockFilter{Code: ret, K: unix.SECCOMP_RET_ERRNO | uint32(unix.EPERM)}))
}
