package install

import (
	"context"
	"crypto/sha256"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/claudefs/claudefs/internal/testkit"
)

// TestUnitsUnderSystemd boots systemd in a container, and runs testdata/units.sh in it.
func TestUnitsUnderSystemd(t *testing.T) {
	testkit.Long(t)
	testkit.NeedRoot(t)
	testkit.NeedFUSE(t)
	testkit.NeedPrograms(t, "systemctl", "ip")
	binary := testkit.Build(t, "cfs") // A slow build must not use up the time limit.
	ctx, cancel := context.WithTimeout(t.Context(), testkit.TimeLimit(3*time.Minute))
	defer cancel()
	cmd := exec.CommandContext(ctx, "bash", "testdata/systemd.sh", t.TempDir(), binary, "../../packaging", "testdata/units.sh")
	cmd.Cancel = func() error { return cmd.Process.Signal(os.Interrupt) } // It removes the container.
	out, err := cmd.CombinedOutput()
	if cmd.ProcessState.ExitCode() == noContainer {
		t.Skipf("%s", out)
	}
	if err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
}

// noContainer is the exit status of systemd.sh if the machine has no writable cgroup2 hierarchy.
const noContainer = 77

// TestConffilesAreFrozen fails if a file changes that the deb installs in /etc. dpkg would stop an
// upgrade with a question wherever an administrator has edited it.
func TestConffilesAreFrozen(t *testing.T) {
	released := map[string]string{
		"backup.toml":      "b7c3ea7f4bd2eded",
		"conduit.toml":     "71b8dad6ad1e1511",
		"mgmt.toml":        "b964a93816dfed27",
		"mount.toml":       "a52681babfb2d507",
		"s3.toml":          "d9a8948c193efd68",
		"server.toml":      "1900a1b51299996d",
		"needrestart.conf": "b8e1d19450c0c12a",
	}
	manifest, err := os.ReadFile("../../packaging/nfpm.yaml")
	if err != nil {
		t.Fatal(err)
	}
	entries := regexp.MustCompile(`src: (\S+), .*type: config.*`).FindAllStringSubmatch(string(manifest), -1)
	if len(entries) < len(released) {
		t.Fatalf("the package has only the conffiles %q", entries)
	}
	for _, entry := range entries {
		if strings.Contains(entry[0], "packager: rpm") {
			continue
		}
		name := filepath.Base(entry[1])
		content, err := os.ReadFile("../../packaging/" + name)
		if sum := fmt.Sprintf("%.8x", sha256.Sum256(content)); err != nil || sum != released[name] {
			t.Errorf("%s has the sum %s, want %q: %v", name, sum, released[name], err)
		}
	}
}
