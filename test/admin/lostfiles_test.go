package admin

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	cfsadmin "github.com/claudefs/claudefs/admin"
	"github.com/claudefs/claudefs/cluster"
	"github.com/claudefs/claudefs/internal/testkit"
	"github.com/claudefs/claudefs/internal/verify/posixcheck"
	"github.com/claudefs/claudefs/test/internal/harness"
)

// adviceOf waits for a health state, and returns the commands in its first next step.
func adviceOf(t *testing.T, c *cluster.Cluster, state cfsadmin.HealthState, text string) []string {
	t.Helper()
	var status cfsadmin.Status
	testkit.Eventually(t, fmt.Sprintf("the cluster is %s, and advises %q", state, text), func() bool {
		status = cfsadmin.Status{}
		h := &status.Health
		return c.AdminJSON(t.Context(), &status, "status") == nil && h.State == state &&
			(text == "" || strings.Contains(h.Reasons[0].NextStep, text))
	}, func() string { return fmt.Sprintf("%+v\n%+v", status.Health, status.Space) })
	if text == "" {
		return nil
	}
	return commandsIn(status.Health.Reasons[0].NextStep)
}

// commandsIn returns the arguments of each command that a next step quotes.
func commandsIn(step string) (commands []string) {
	for _, match := range regexp.MustCompile(`"cfs ([^"]*)"`).FindAllStringSubmatch(step, -1) {
		commands = append(commands, match[1])
	}
	return commands
}

// TestFileBackupRestoresLostFiles loses three of six drives, and runs the commands of the status.
func TestFileBackupRestoresLostFiles(t *testing.T) {
	needRestic(t)
	c, repo, reference := harness.Start(t, nil), t.TempDir(), harness.TempDir(t)
	m, cli := harness.Mount(t, c, "mnt"), backupCLI{t, c, *resticFlag}
	for i, name := range []string{"weights", "two\nlines", "inline"} {
		must(t, os.WriteFile(filepath.Join(reference, name), posixcheck.Content(uint64(i), []int{9 << 20, 5 << 20, 100}[i]), 0o640))
	}
	harness.Shell(t, reference, "mkdir d && ln weights d/link && cp -a . "+m.Point+"/p && sync -f "+m.Point)
	cli.ok(nil, "create", "/", repo)
	for node := 1; node <= c.Nodes(); node++ {
		must(t, c.Terminate(node))
		must(t, c.LoseDevice(cluster.DevicePlace{Node: node, Slot: 1}))
		must(t, c.Restart(t.Context(), node))
	}

	commands := adviceOf(t, c, cfsadmin.Critical, "cfs admin lost")
	if len(commands) != 3 {
		t.Fatalf("the advice is %q", commands)
	}
	list := filepath.Join(t.TempDir(), "lost")
	args := func(command string, replacements ...string) []string {
		return strings.Fields(strings.NewReplacer(replacements...).Replace(command))[1:]
	}
	for node := 1; node <= c.Nodes(); node++ {
		_, path, err := c.AddDevice(node)
		must(t, err)
		harness.Admin(t, c, args(commands[0], "DEVICE", fmt.Sprint(node, "/1"), "PATH", path)...)
	}
	must(t, os.WriteFile(list, []byte(harness.Admin(t, c, args(commands[1], "> FILE", "")...)), 0o600))
	cli.ok(nil, args(commands[2], "REPOSITORY", repo, "FILE", list)...)

	adviceOf(t, c, cfsadmin.Healthy, "")
	harness.WantText(t, harness.Admin(t, c, "lost"), "Lost: 0 live files, and 0 files in snapshots")
	restored := harness.Mount(t, c, "new").Point + "/p"
	// Replacing a file changes the time of its directory.
	harness.Shell(t, reference, fmt.Sprintf("touch -r %s . && touch -r %[1]s/d d", restored))
	wantSameTree(t, reference, restored)
}
