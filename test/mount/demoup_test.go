package mount

import (
	"bytes"
	"context"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"testing"
	"time"

	"github.com/claudefs/claudefs/internal/mountinfo"
	"github.com/claudefs/claudefs/internal/mountkeep"
	"github.com/claudefs/claudefs/internal/testkit"
	"github.com/claudefs/claudefs/internal/verify/posixcheck"
	"github.com/claudefs/claudefs/sdk"
	"github.com/claudefs/claudefs/test/internal/harness"
)

// This test never skips, so "make test" runs real servers even without root, FUSE and io_uring.
func TestDemoUpOnAnyMachine(t *testing.T) {
	testkit.Smoke(t)
	env := harness.DemoUp(t)
	ctx, cancel := context.WithTimeout(t.Context(), testkit.Timeout)
	defer cancel()
	dial := func() *sdk.Client {
		c, err := sdk.Dial(ctx, sdk.Config{Servers: []string{env["CFS_SERVER"]}, IdentityDir: env["CFS_IDENTITY_DIR"]})
		must(t, err)
		return c
	}
	want := posixcheck.Content(1, 3<<20)
	writer := dial()
	must(t, errors.Join(writer.WriteFile(ctx, "/file", want, 0o644), writer.Close(ctx)))

	got, err := os.ReadFile(env["CFS_MOUNT"] + "/file")
	if errors.Is(err, syscall.ENOTDIR) {
		t.Log("the cluster has no mount: reading through the SDK")
		reader := dial()
		got, err = reader.ReadFile(ctx, "/file")
		must(t, reader.Close(ctx))
	}
	must(t, err)
	if !bytes.Equal(got, want) {
		t.Errorf("the %d bytes read differ from the %d written", len(got), len(want))
	}
}

// TestCommandsAfterCrashOfDemoMount kills the daemon of a default mount. The guard then makes every
// call on the mount wait for a minute, so these commands must not make one.
func TestCommandsAfterCrashOfDemoMount(t *testing.T) {
	testkit.NeedFUSE(t)
	cfs, dir := harness.Binary(t), filepath.Join(harness.TempDir(t), "c")
	harness.Output(t, cfs, "demo", "up", "--dir", dir, "--nodes", "1", "--device-size", "2GiB")
	t.Cleanup(func() { _ = exec.Command(cfs, "demo", "down", "--dir", dir).Run() }) // after a failure
	point := filepath.Join(dir, "mnt")
	if !isRecoverable(t, point) {
		t.Fatal("the default mount would not survive a crash")
	}
	daemon := daemonPID(t, point)
	must(t, syscall.Kill(daemon, syscall.SIGKILL))
	m, _, err := mountinfo.At(point)
	must(t, err)
	testkit.Eventually(t, "the daemon exits", func() bool { return !mountkeep.Served(m.Dev) })

	ctx, cancel := context.WithTimeout(t.Context(), 45*time.Second)
	defer cancel()
	out, _ := exec.CommandContext(ctx, cfs, "doctor", point).CombinedOutput()
	if want := "the mount's daemon has exited"; !bytes.Contains(out, []byte(want)) {
		t.Errorf("doctor printed %q, want %q", out, want)
	}
	down := exec.CommandContext(ctx, cfs, "demo", "down", "--dir", dir)
	if out, err := down.CombinedOutput(); err != nil {
		t.Errorf("demo down: %v\n%s", err, out)
	}
	if _, mounted, err := mountinfo.At(point); mounted || err != nil {
		t.Errorf("after demo down: mounted %v, error %v", mounted, err)
	}
}
