package sites

import (
	"context"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/claudefs/claudefs/cluster"
	"github.com/claudefs/claudefs/internal/testkit"
	"github.com/claudefs/claudefs/internal/verify/posixcheck"
	"github.com/claudefs/claudefs/test/internal/harness"
)

// manualCommand matches a command of docs/operate/replication.md, and the site that runs it.
var manualCommand = regexp.MustCompile(`(?m)^ +([AB])\$ (.*)$`)

// followManual runs the commands below a heading of docs/operate/replication.md, in dir.
func followManual(s *harness.TwoSites, dir, heading string) {
	t := s.T
	t.Helper()
	manual, err := os.ReadFile("../../docs/operate/replication.md")
	must(t, err)
	_, section, _ := strings.Cut(string(manual), "# "+heading+"\n")
	section, _, _ = strings.Cut(section, "\n#")
	commands := manualCommand.FindAllStringSubmatch(section, -1)
	if len(commands) == 0 {
		t.Fatalf("the manual has no commands under %q", heading)
	}
	for _, command := range commands {
		site := map[string]*cluster.Cluster{"A": s.A, "B": s.B}[command[1]]
		ctx, cancel := context.WithTimeout(t.Context(), testkit.Timeout)
		script := `server=$1; cfs() { "$0" "$@" --server "$server" --tls off; }; ` + command[2]
		cmd := exec.CommandContext(ctx, "bash", "-c", script, harness.Binary(t), site.AdminAddr(1))
		cmd.Dir = dir
		cmd.WaitDelay = time.Second // A timeout kills only the shell, whose child holds the pipe.
		out, err := cmd.CombinedOutput()
		cancel()
		if err != nil {
			t.Fatalf("%s: %s: %v\n%s", heading, strings.TrimSpace(command[0]), err, out)
		}
	}
}

// TestFailoverProcedures follows the manual through an outage of site A, and then through its loss.
func TestFailoverProcedures(t *testing.T) {
	testkit.Long(t)
	if harness.InIdleChild(t) {
		return
	}
	s, dir := harness.StartSites(t, 1, 1), t.TempDir()
	for _, site := range []string{cluster.SiteA, cluster.SiteB} {
		token, err := s.Conduit.Token(t.Context(), site)
		must(t, err)
		must(t, os.WriteFile(filepath.Join(dir, site+".token"), []byte(token+"\n"), 0o600))
	}
	s.MountA()
	harness.FillSample(t, s.DirA)
	harness.Shell(t, s.DirA, "umask 22; printf data >f; mkdir work; echo 0 >work/both")
	followManual(s, dir, "Set up")
	s.MountB()
	s.Converge()
	s.ReplicationCommand(s.B, "demote")

	// Site A goes down with changes that it has not sent.
	s.Conduit.Kill()
	harness.Shell(t, s.DirA, "umask 22; echo a >work/unsent; echo a >work/both")
	must(t, s.A.MountOf("mnt").Unmount(t.Context())) // A dead mount would delay the return by 10 s.
	must(t, s.A.KillAll())
	must(t, s.Conduit.Start(t.Context()))
	wantReadOnly(s, s.DirB)
	followManual(s, dir, "Fail over")
	harness.Shell(t, s.DirB, "umask 22; echo b >work/meanwhile; echo b >work/both")

	must(t, s.A.StartAll(t.Context()))
	followManual(s, dir, "Site A returns")
	s.MountA()
	wantReadOnly(s, s.DirA)
	harness.Shell(t, s.DirB, "umask 22; echo b >work/last")
	followManual(s, dir, "Fail back")
	if got, want := outline(t, s.DirA+"/work"), "both=b last=b meanwhile=b"; got != want {
		t.Errorf("site A after the failback: got %q, want %q", got, want)
	}
	kept, _ := filepath.Glob(s.DirA + "/work/.snapshots/unsent-*")
	if len(kept) != 1 || outline(t, kept[0]) != "both=a unsent=a" {
		t.Errorf("the unsent changes are not in %q", kept)
	}
	wantReadOnly(s, s.DirB)
	must(t, posixcheck.WriteFile(s.DirA+"/after-failback", posixcheck.Content(1, 1<<20)))
	s.Converge()

	// Site A is lost with all its disks.
	must(t, s.A.Destroy())
	followManual(s, dir, "Fail over")
	must(t, posixcheck.WriteFile(s.DirB+"/after-loss", posixcheck.Content(2, 1<<20)))
	before := harness.ReplicatedState(t, s.DirB)
	rebuilt, err := s.StartSite(t.Context(), cluster.SiteA, harness.SiteSpec(t, s.A.Dir(), 1))
	must(t, err)
	s.A = rebuilt
	followManual(s, dir, "Rebuild a lost site")
	followManual(s, dir, "Fail back")
	s.MountA()
	if diff := harness.DiffTrees(harness.ReplicatedState(t, s.DirA), before); diff != "" {
		t.Fatalf("the rebuilt site differs from site B before the rebuild:\n%s", diff)
	}

	// New files must not get the inode numbers that the lost site used.
	harness.WriteSmallFiles(t, s.DirA+"/after-rebuild", 40)
	s.Converge()
	after := harness.ReplicatedState(t, s.DirB)
	for path, state := range before {
		if path != "." && after[path] != state {
			t.Errorf("%s changed from %s to %s", path, state, after[path])
		}
	}
	harness.Fsck(t, s.A)
	harness.Fsck(t, s.B)
	followManual(s, dir, "End replication")
}
