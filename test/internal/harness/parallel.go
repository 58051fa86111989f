package harness

import (
	"flag"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/claudefs/claudefs/internal/testkit"
)

// CPUShare is the CPU time that a parallel test needs, in fifths of a core.
type CPUShare int64

// The shares of the two kinds of test.
const (
	busyShare CPUShare = 5 // a test that runs a workload
	IdleShare CPUShare = 2 // a test that mostly waits for elections, leases and sessions
)

// budgetPath is relative to the directory of a package in test.
const budgetPath = "../../bin/test/cpu-budget"

var (
	// budget limits the running tests of all packages. It is nil in a test's child process, which
	// runs on its parent's share.
	budget *cpuBudget
	// serialShare is held for the package's serial tests, which run before its parallel ones.
	serialShare *os.File
)

// joinCPUBudget takes -test.parallel as the number of cores, lifts that flag's limit on the number
// of tests, and waits for serialShare.
func joinCPUBudget() error {
	parallel := flag.Lookup("test.parallel").Value.(flag.Getter)
	path, err := filepath.Abs(budgetPath)
	if err != nil {
		return err
	}
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		return err
	}
	budget = &cpuBudget{path, busyShare * CPUShare(max(1, parallel.Get().(int)))}
	if serialShare, err = budget.acquire(busyShare); err != nil {
		return err
	}
	return parallel.Set("1000")
}

// Parallel is t.Parallel within the CPU budget. A test that mounts uses InChild instead.
func Parallel(t *testing.T, share CPUShare) {
	t.Helper()
	t.Parallel()
	if budget == nil {
		return
	}
	serialShare.Close() // Only the first call has an effect.
	start := time.Now()
	held, err := budget.acquire(share)
	must(t, err)
	t.Cleanup(func() { held.Close() })
	t.Attr("queued", time.Since(start).String()) // The runner subtracts this from the test's time.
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
	} else if m := childSkipped.FindSubmatch(out); m != nil {
		t.Skipf("%s", m[1])
	}
	return true
}

// childSkipped matches the output of a skipped top-level test, and captures the reason.
var childSkipped = regexp.MustCompile(`\.go:\d+: (.*)\n--- SKIP: [^/ ]+ `)
