package perf

import (
	"fmt"
	"path/filepath"
	"strings"
)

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
