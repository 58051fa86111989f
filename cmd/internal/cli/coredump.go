package cli

import (
	"os"

	"golang.org/x/sys/unix"
)

// forbidCoreDumps keeps the keys of this process and its children out of crash dumps. The exit
// status of a crash does not change.
func forbidCoreDumps() {
	// A collector that listens on a socket ignores the limit below, so leave out all memory too.
	_ = os.WriteFile("/proc/self/coredump_filter", []byte("0"), 0) // /proc may be missing.
	// Linux ignores a limit of 0 if kernel.core_pattern is a pipe. A limit of 1 stops that dump too.
	if unix.Setrlimit(unix.RLIMIT_CORE, &unix.Rlimit{Cur: 1, Max: 1}) != nil {
		// The hard limit is 0. This call is not the default, because it gives /proc/self to root.
		_ = unix.Prctl(unix.PR_SET_DUMPABLE, 0, 0, 0, 0) // It cannot fail.
	}
}
