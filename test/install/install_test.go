package install

import (
	"context"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/claudefs/claudefs/internal/testkit"
)

const (
	// scriptTimeout leaves time to compile the commands and the packaging tool with an empty cache.
	scriptTimeout = 15 * time.Minute
	// tailLines is how much of a failed script's output is shown.
	tailLines = 150
)

func TestInstallGuide(t *testing.T) {
	testkit.Long(t)
	work := workDir(t)
	for _, service := range []string{"server", "mount"} {
		recordNotifications(t, filepath.Join(work, service))
	}
	runScript(t, work, "guide.sh")
}

func TestInstallReadmeAndPackages(t *testing.T) {
	testkit.Long(t)
	t.Parallel()
	runScript(t, workDir(t), "readme.sh")
}

func TestFirstStepsOnRestrictedMachines(t *testing.T) {
	testkit.Long(t)
	t.Parallel()
	runScript(t, workDir(t), "restricted.sh")
}

func TestInstallManual(t *testing.T) {
	testkit.Long(t)
	t.Parallel()
	runScript(t, workDir(t), "manual.sh")
}

func TestInstallWithGo(t *testing.T) {
	testkit.Long(t)
	testkit.Exhaustive(t)
	runScript(t, workDir(t), "goinstall.sh")
}

// workDir returns a directory on a disk, which becomes the sandbox's /var/tmp.
func workDir(t *testing.T) string {
	t.Helper()
	testkit.NeedFUSE(t)
	dir, err := os.MkdirTemp("/var/tmp", "cfs-install-")
	if err == nil {
		err = os.Chmod(dir, os.ModeSticky|0o777)
	}
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := os.RemoveAll(dir); err != nil {
			t.Error(err)
		}
	})
	return dir
}

// runScript runs a script in the sandbox. Its processes and mounts end with it.
func runScript(t *testing.T, work, script string) {
	t.Helper()
	repo, err := filepath.Abs("../..")
	if err != nil {
		t.Fatal(err)
	}
	timeout := scriptTimeout
	if deadline, ok := t.Deadline(); ok {
		timeout = min(timeout, time.Until(deadline)*9/10) // Leave time to show the output.
	}
	ctx, cancel := context.WithTimeout(t.Context(), timeout)
	defer cancel()
	cmd := exec.CommandContext(ctx, "bash", "testdata/sandbox.sh", work, repo, script)
	cmd.SysProcAttr = &syscall.SysProcAttr{Cloneflags: syscall.CLONE_NEWPID, Unshareflags: syscall.CLONE_NEWNS | syscall.CLONE_NEWNET}
	out, err := cmd.CombinedOutput()
	if err != nil {
		lines := strings.Split(string(out), "\n")
		t.Fatalf("%s: %v\n%s", script, err, strings.Join(lines[max(0, len(lines)-tailLines):], "\n"))
	}
}

// recordNotifications listens on name.sock as systemd would, and appends the messages to name.log.
func recordNotifications(t *testing.T, name string) {
	t.Helper()
	log, err := os.Create(name + ".log")
	if err != nil {
		t.Fatal(err)
	}
	conn, err := net.ListenPacket("unixgram", name+".sock")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })
	go func() {
		defer log.Close()
		for buf := make([]byte, 256); ; {
			n, _, err := conn.ReadFrom(buf)
			if err != nil {
				return
			}
			log.WriteString(string(buf[:n]) + "\n")
		}
	}()
}
