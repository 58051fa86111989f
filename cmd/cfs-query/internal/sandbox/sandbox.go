package sandbox

import (
	"errors"
	"fmt"
	"math"
	"os"
	"runtime"
	"strconv"

	"golang.org/x/sys/unix"
)

const (
	// firstFile is the descriptor of the first inherited file, as with exec.Cmd.ExtraFiles.
	firstFile = 3
	// stageEnv is set once the restrictions that survive execve are in place.
	stageEnv = "CFS_SANDBOX_ENTERED"
	// niceness lets the file system's servers run before a confined process.
	niceness = 10
	self     = "/proc/self/exe"
)

// Policy is what a confined process may use.
type Policy struct {
	// Files is the number of inherited files after standard error. They can be opened for reading.
	Files int
	// MemoryBytes is the address space that the process may add to what it has at its start.
	MemoryBytes uint64
	// WriteBytes, if not 0, lets the process write its inherited memfds up to this size.
	WriteBytes uint64
}

// Path returns the name by which a confined process opens inherited file i, counted from 0.
func Path(i int) string { return "/proc/self/fd/" + strconv.Itoa(firstFile+i) }

// Enter confines the process. It must be called before the program reads input or writes output,
// because it executes the program again, with the same arguments and a new environment. Landlock
// and capabilities apply to one thread, and execve is the way to make that thread the only one.
// After an error, the process may be partly confined and should exit.
func Enter(p Policy) error {
	if os.Getenv(stageEnv) == "" {
		runtime.LockOSThread()
		if err := setLimits(p); err != nil {
			return err
		}
		if err := restrictThread(p); err != nil {
			return err
		}
		// Each arena of the C library reserves 64 MiB of address space.
		env := []string{stageEnv + "=1", "TZ=UTC", "HOME=/nonexistent", "MALLOC_ARENA_MAX=2"}
		return os.NewSyscallError("execve", unix.Exec(self, os.Args, env))
	}
	if root, err := os.Open("/"); err == nil {
		return errors.Join(fmt.Errorf("%s is set, but the process is not confined", stageEnv), root.Close())
	}
	setName(os.Args[0])
	return filterSyscalls(p.WriteBytes > 0)
}

// restrictThread applies the restrictions that the thread keeps across execve.
func restrictThread(p Policy) error {
	// The parent can request this signal only for the main thread, which execve may replace.
	if err := unix.Prctl(unix.PR_SET_PDEATHSIG, uintptr(unix.SIGKILL), 0, 0, 0); err != nil {
		return os.NewSyscallError("prctl(PR_SET_PDEATHSIG)", err)
	}
	// These two only set priorities, so a container that refuses them is no reason to fail.
	_ = unix.Setpriority(unix.PRIO_PROCESS, 0, niceness)
	_ = os.WriteFile("/proc/self/oom_score_adj", []byte("1000"), 0)

	if err := unix.CloseRange(uint(firstFile+p.Files), math.MaxUint32, unix.CLOSE_RANGE_CLOEXEC); err != nil {
		return os.NewSyscallError("close_range", err)
	}
	// This also keeps execve from returning the capabilities to user 0.
	if err := unix.Prctl(unix.PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0); err != nil {
		return os.NewSyscallError("prctl(PR_SET_NO_NEW_PRIVS)", err)
	}
	if err := restrictFiles(p.Files); err != nil {
		return err
	}
	var none [2]unix.CapUserData
	return os.NewSyscallError("capset", unix.Capset(&unix.CapUserHeader{Version: unix.LINUX_CAPABILITY_VERSION_3}, &none[0]))
}

// setLimits lowers the resource limits. It keeps those that are already lower.
func setLimits(p Policy) error {
	statm, err := os.ReadFile("/proc/self/statm")
	if err != nil {
		return err
	}
	var pages uint64
	if _, err := fmt.Sscan(string(statm), &pages); err != nil {
		return fmt.Errorf("parse /proc/self/statm: %w", err)
	}
	// RLIMIT_DATA would miss memory that an allocator maps over its own reservation.
	addressBytes := pages*uint64(os.Getpagesize()) + p.MemoryBytes
	for resource, limit := range map[int]uint64{unix.RLIMIT_AS: addressBytes, unix.RLIMIT_FSIZE: p.WriteBytes, unix.RLIMIT_CORE: 0} {
		var old unix.Rlimit
		if err := unix.Getrlimit(resource, &old); err != nil {
			return os.NewSyscallError("getrlimit", err)
		}
		limit = min(limit, old.Cur)
		if err := unix.Setrlimit(resource, &unix.Rlimit{Cur: limit, Max: limit}); err != nil {
			return os.NewSyscallError("setrlimit", err)
		}
	}
	return nil
}
