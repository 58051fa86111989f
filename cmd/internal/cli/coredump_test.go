package cli

import (
	"os"
	"strings"
	"testing"

	"golang.org/x/sys/unix"
)

func TestForbidCoreDumps(t *testing.T) {
	forbidCoreDumps()
	var limit unix.Rlimit
	if err := unix.Getrlimit(unix.RLIMIT_CORE, &limit); err != nil {
		t.Fatal(err)
	}
	if dumpable, _ := unix.PrctlRetInt(unix.PR_GET_DUMPABLE, 0, 0, 0, 0); limit.Cur != 1 && dumpable != 0 {
		t.Errorf("the limit is %d, and the process is dumpable", limit.Cur)
	}
	if filter, err := os.ReadFile("/proc/self/coredump_filter"); err != nil || strings.Trim(string(filter), "0\n") != "" {
		t.Errorf("a dump would hold the memory %q: %v", filter, err)
	}
}
