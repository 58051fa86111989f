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

// loseThreeDevices loses a drive of each server, and replaces them as the status advises. It
// returns the arguments of the advised restore.
func loseThreeDevices(t *testing.T, c *cluster.Cluster, repo string) []string {
	for node := 1; node <= c.Nodes(); node++ {
		must(t, c.Terminate(node))
		must(t, c.LoseDevice(cluster.DevicePlace{Node: node, Slot: 1}))
		must(t, c.Restart(t.Context(), node))
	}
	commands := adviceOf(t, c, cfsadmin.Critical, "cfs admin lost")
	if len(commands) != 3 {
		t.Fatalf("the advice is %q", commands)
	}
	args := func(command string, replacements ...string) []string {
		return strings.Fields(strings.NewReplacer(replacements...).Replace(command))[1:]
	}
	for node := 1; node <= c.Nodes(); node++ {
		_, path, err := c.AddDevice(node)
		must(t, err)
		harness.Admin(t, c, args(commands[0], "DEVICE", fmt.Sprint(node, "/1"), "PATH", path)...)
	}
	return args(commands[1], "REPOSITORY", repo)
}

// TestFileBackupRestoresLostFiles loses three of six drives, and runs the commands of the status.
func TestFileBackupRestoresLostFiles(t *testing.T) {
	needRestic(t)
	c, repo, reference := harness.Start(t, nil), t.TempDir(), harness.TempDir(t)
	m, cli := harness.Mount(t, c, "mnt"), backupCLI{t, c, *resticFlag}
	must(t, os.Mkdir(reference+"/home", 0o755))
	must(t, os.Mkdir(reference+"/data", 0o755))
	for i, name := range []string{"home/weights", "home/two\nlines\xff", "home/two\nlines\xfe", "data/set", "data/inline"} {
		must(t, os.WriteFile(filepath.Join(reference, name), posixcheck.Content(uint64(i), []int{9 << 20, 1 << 20, 1 << 20, 5 << 20, 100}[i]), 0o640))
	}
	harness.Shell(t, reference, "mkdir home/d && ln home/weights home/d/link && cp -a . "+m.Point+"/p && sync -f "+m.Point)
	cli.ok(nil, "create", "/p/home", repo)
	cli.ok(nil, "create", "/p/data", repo)
	for _, dir := range []string{reference, m.Point + "/p"} {
		harness.Shell(t, dir, "chmod 600 home/weights && ln data/set data/link && mv home/two*$(printf '\\376') home/renamed && mv home moved && echo healthy >weights && sync -f .")
	}
	harness.Admin(t, c, "volume", "create", "/p", "--quota-inodes", "1")
	restore := loseThreeDevices(t, c, repo)
	// Unlike the writer, this mount has no cached data. It does cache the lost extents.
	reader := harness.Mount(t, c, "reader").Point
	if _, err := os.ReadFile(reader + "/p/data/set"); err == nil {
		t.Fatal("the file is not lost")
	}

	cli.fails("cannot be combined", append(restore, "--to", "/")...)
	cli.on("mount", "kill -9 $$").fails("restic mount", restore...)
	var result struct{ Lost struct{ Files, Restored int } }
	cli.ok(&result, restore...)
	if result.Lost.Files != 4 || result.Lost.Restored != 4 {
		t.Errorf("got %+v, want 4 files", result)
	}
	adviceOf(t, c, cfsadmin.Healthy, "")
	harness.WantText(t, harness.Admin(t, c, "lost"), "Lost: 0 live files, and 0 files in snapshots")
	harness.Shell(t, reference, fmt.Sprintf("for f in . data moved weights; do touch -r %s/p/$f $f; done", m.Point))
	wantSameTree(t, reference, reader+"/p")
	cli.ok(nil, restore...)
}

func TestFileBackupSkipsChangedLostFiles(t *testing.T) {
	needRestic(t)
	c, repo, reference := harness.Start(t, nil), t.TempDir(), harness.TempDir(t)
	m, cli := harness.Mount(t, c, "mnt"), backupCLI{t, c, *resticFlag}
	old := posixcheck.Content(1, 1<<20)
	must(t, os.WriteFile(reference+"/old", old, 0o640))
	must(t, os.WriteFile(reference+"/new", posixcheck.Content(2, 1<<20), 0o640))
	shell := func(script string) string {
		return harness.Shell(t, m.Point, fmt.Sprintf("set -e; R=%q; %s; sync *", reference, script))
	}
	shell("for f in appended disguised given replaced exposed same; do cp -p $R/old $f; done")
	cli.ok(nil, "create", "/", repo)
	shell("cp $R/new later; chown 7 given; cat $R/new >disguised; touch -r $R/old disguised; " +
		"rm replaced exposed; cp -p $R/new replaced; install -m 644 $R/new exposed")
	restore := append(loseThreeDevices(t, c, repo), "--json=false")
	shell("echo newer >>appended")

	stdout, stderr, err := cli.run(restore...)
	harness.WantText(t, fmt.Sprint(stdout, stderr, err), "Restored 1 of 7", "exit status 1",
		`"/appended": it has changed`, `"/disguised": it has changed`, `"/replaced": the backup has another file`,
		`"/given": it belongs to user 7`, `"/later": it is not in the backup`)
	harness.WantContent(t, m.Point+"/same", old)
	harness.WantText(t, harness.Admin(t, c, "lost"), "Lost: 6 live files")

	cli.ok(nil, append(restore, "--changed", "--include", "/replaced")...)
	stdout, stderr, err = cli.run(append(restore, "--changed")...)
	harness.WantText(t, fmt.Sprint(stdout, stderr, err), "Restored 2 of 5", "exit status 1", `as "/appended.partial-`,
		`"/given": it belongs to user 7`, `"/exposed": it has replaced the backup's file, and other users`)
	for _, name := range []string{"appended", "disguised", "replaced"} {
		harness.WantContent(t, m.Point+"/"+name, old)
	}
	harness.WantText(t, shell(`echo $(tail -c 6 appended.partial-*) $(stat -c %a appended.partial-*) end`), "newer 640 end")
	harness.WantText(t, harness.Admin(t, c, "lost"), "Lost: 3 live files")
}
