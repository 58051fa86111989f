package main

import (
	"log/slog"
	"os"
	"strconv"
	"strings"
)

// mountOOMScore puts a mount behind every job, even a guaranteed pod with its -997. Unlike -1000,
// it lets the kernel kill a mount that is itself the cause.
const mountOOMScore = -999

// lowerOOMScore makes the OOM killer take the jobs before the mount that they all depend on. It
// keeps a negative score, which an administrator has chosen.
func lowerOOMScore(log *slog.Logger) {
	const path = "/proc/self/oom_score_adj"
	current, err := os.ReadFile(path)
	if err == nil && !strings.HasPrefix(string(current), "-") {
		err = os.WriteFile(path, []byte(strconv.Itoa(mountOOMScore)), 0)
	}
	if err != nil { // It needs CAP_SYS_RESOURCE.
		log.Info("the OOM killer may choose this daemon before the programs that use it", "why", err)
	}
}
