package harness

import (
	"flag"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sync/semaphore"

	"github.com/claudefs/claudefs/internal/testkit"
)

// CPUShare is the CPU time that a parallel test needs, in fifths of a core.
type CPUShare int64

// The shares of the two kinds of test.
const (
	busyShare CPUShare = 5 // a test that runs a workload
	IdleShare CPUShare = 2 // a test that mostly waits for elections, leases and sessions
)

// cpuBudget limits the sum of the shares of the running parallel tests.
var cpuBudget *semaphore.Weighted

// initCPUBudget takes -test.parallel as the number of cores, and lifts that flag's limit on the
// number of tests.
func initCPUBudget() error {
	parallel := flag.Lookup("test.parallel").Value.(flag.Getter)
	cpuBudget = semaphore.NewWeighted(int64(busyShare) * int64(max(1, parallel.Get().(int))))
	return parallel.Set("1000")
}

// Parallel is t.Parallel within the CPU budget. A test that mounts uses InChild instead.
func Parallel(t *testing.T, share CPUShare) {
	t.Helper()
	t.Parallel()
	must(t, cpuBudget.Acquire(t.Context(), int64(share)))
	t.Cleanup(func() { cpuBudget.Release(int64(share)) })
}

// InChild runs the test in parallel in a child process, and returns true. In the child it returns
// false. Tests that mount cannot share a process: every fork copies the other tests' descriptors,
// which keeps their mounts busy, and blocks on closing them if a mount is paused.
func InChild(t *testing.T) bool {
	t.Helper()
	return runChild(t, busyShare)
}

// InIdleChild is InChild for a test that mostly waits, so that more of them run at once.
func InIdleChild(t *testing.T) bool {
	t.Helper()
	return runChild(t, IdleShare)
}

func runChild(t *testing.T, share CPUShare) bool {
	t.Helper()
	if os.Getenv(BinaryEnv) != "" {
		return false
	}
	testkit.NeedFUSE(t)
	Parallel(t, share)
	run := "^" + t.Name() + "$"
	if _, below, ok := strings.Cut(flag.Lookup("test.run").Value.String(), "/"); ok {
		run += "/" + below
	}
	args := append(os.Args[1:], "-test.v", "-test.count=1", "-test.run="+run)
	if end, ok := t.Deadline(); ok { // The child must time out first, to print its stacks.
		args = append(args, "-test.timeout="+max(time.Second, time.Until(end)-10*time.Second).String())
	}
	cmd := exec.CommandContext(t.Context(), os.Args[0], args...)
	cmd.Env = append(os.Environ(), BinaryEnv+"="+Binary(t))
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	out, err := cmd.CombinedOutput()
	t.Logf("%s", out)
	if state := cmd.ProcessState; state != nil {
		t.Logf("CPU time: %v", state.UserTime()+state.SystemTime())
	}
	if err != nil {
		t.Error(err)
	}
	return true
}
