package perf

import (
	"fmt"
	"path/filepath"
	"strings"
	"time"

	"github.com/prometheus/procfs"
	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/cfs"
)

// processorTime returns the user and system CPU time of a process. It fails if the process has
// exited, even if it has not been reaped.
func processorTime(pid int) (time.Duration, error) {
	op := fmt.Sprintf("read the CPU time of process %d", pid)
	proc, err := procfs.NewProc(pid)
	if err != nil {
		return 0, cfs.E(op, cfs.KindOf(err), err)
	}
	stat, err := proc.Stat()
	if err != nil {
		return 0, cfs.E(op, cfs.KindOf(err), err)
	}
	if stat.State == "Z" {
		return 0, cfs.Errorf(op, cfs.Unavailable, "the process has exited")
	}
	// The times in /proc have a resolution of 10 ms, so use clock_getcpuclockid(3).
	const sched = 2 // CPUCLOCK_SCHED
	var ts unix.Timespec
	if err := unix.ClockGettime(int32(^pid<<3|sched), &ts); err != nil {
		return 0, cfs.E(op, cfs.Unavailable, err)
	}
	return time.Duration(ts.Nano()), nil
}

// processName is what people call a process of ours: "cfs server 2", "cfs mount /mnt". It is
// the program, and of its command line (as /proc/PID/cmdline has it) the command with the node's
// number or the first argument that is no flag. No more: the rest may hold tokens.
func processName(pid int, cmdline []byte) string {
	args := strings.Split(strings.TrimSuffix(string(cmdline), "\x00"), "\x00")
	name := filepath.Base(args[0])
	if args[0] == "" {
		return fmt.Sprintf("process %d", pid)
	}
	args = args[1:]
	if len(args) > 0 && !strings.HasPrefix(args[0], "-") {
		name += " " + args[0]
		if len(args) > 1 && !strings.HasPrefix(args[1], "-") {
			return name + " " + args[1]
		}
	}
	for i, arg := range args {
		if value, ok := strings.CutPrefix(arg, "--node-id="); ok {
			return name + " " + value
		}
		if arg == "--node-id" && i+1 < len(args) {
			return name + " " + args[i+1]
		}
	}
	return name
}

// peakMemory returns the largest resident set size that a process has had, in bytes.
func peakMemory(pid int) (int64, error) {
	var status procfs.ProcStatus
	proc, err := procfs.NewProc(pid)
	if err == nil {
		status, err = proc.NewStatus()
	}
	if err != nil {
		return 0, cfs.E(fmt.Sprintf("read the memory usage of process %d", pid), cfs.KindOf(err), err)
	}
	return int64(status.VmHWM), nil
}
