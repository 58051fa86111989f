package install

import (
	"context"
	"os/exec"
	"syscall"
	"testing"
	"time"

	"github.com/claudefs/claudefs/internal/testkit"
)

// TestSeveralNetworks runs a cluster on hosts that have a management link and two limited ones.
func TestSeveralNetworks(t *testing.T) {
	testkit.Long(t)
	testkit.Exhaustive(t)
	testkit.NeedRoot(t)
	testkit.NeedPrograms(t, "ip", "tc")
	binary := testkit.Build(t, "cfs") // A slow build must not use up the time limit.
	ctx, cancel := context.WithTimeout(t.Context(), testkit.TimeLimit(4*time.Minute))
	defer cancel()
	cmd := exec.CommandContext(ctx, "bash", "testdata/networks.sh", workDir(t), binary)
	cmd.SysProcAttr = &syscall.SysProcAttr{Cloneflags: syscall.CLONE_NEWPID, Unshareflags: syscall.CLONE_NEWNS | syscall.CLONE_NEWNET}
	out, err := cmd.CombinedOutput()
	t.Logf("%s", out)
	if err != nil {
		t.Fatal(err)
	}
}
