package admin

import (
	"os"
	"os/exec"
	"strings"
	"testing"

	"github.com/claudefs/claudefs/cluster"
	"github.com/claudefs/claudefs/internal/testkit"
	"github.com/claudefs/claudefs/internal/verify/posixcheck"
	"github.com/claudefs/claudefs/test/internal/harness"
	"github.com/claudefs/claudefs/test/internal/release"
)

// scratch checks that snapshots leave a scratch volume out, and that no restore changes it.
func (v *volumeTest) scratch() {
	t := v.T
	harness.Shell(t, v.a, "mkdir -p job full; echo 1 >job/code; touch full/f")
	adminFails(t, v.c, "only an empty directory", "volume", "create", "--scratch", v.path+"/full")
	harness.WantText(t, v.admin("volume", "create", "--scratch", v.path+"/job/tmp"), "Scratch volume")
	before := harness.StoredBytes(t, v.c)
	must(t, os.WriteFile(v.a+"/job/tmp/old", posixcheck.Content(3, 3<<20), 0o644))
	harness.WantText(t, v.admin("snapshot", "create", v.path, "s"), `leaves out 1 scratch volume: "`+v.path+`/job/tmp"`)
	harness.WantText(t, v.admin("snapshot", "list", v.path), v.path+"/job/tmp")
	if got := harness.Shell(t, v.b, "ls -A .snapshots/s/job/tmp"); got != "" {
		t.Errorf("the snapshot has %q", got)
	}
	harness.Shell(t, v.a, "rm job/tmp/old; echo new >job/tmp/new; chmod 700 job/tmp; sync .")
	testkit.Eventually(t, "the space is free", func() bool { return harness.StoredBytes(t, v.c) <= before })

	want := describeTree(t, v.a+"/job/tmp")
	restore := []string{"snapshot", "restore", v.path, "s", "--overwrite", "--delete"}
	harness.WantText(t, v.admin(restore...), `Not restored: the scratch volume "`+v.path+`/job/tmp"`)
	wantTree(t, v.b+"/job/tmp", want)
	adminFails(t, v.c, "has left out", "snapshot", "restore", v.path, "s", "job/tmp/old")

	// The volume stays under another name too, and an empty one takes its place.
	harness.Shell(t, v.a, "mv job moved")
	v.admin(restore...)
	wantTree(t, v.b+"/moved/tmp", want)
	if got := harness.Shell(t, v.b, "find job moved | sort | xargs"); got != "job job/code job/tmp moved moved/tmp moved/tmp/new\n" {
		t.Errorf("restored %s", got)
	}
	if got := v.admin("volume", "list", v.path, "--json"); strings.Count(got, `"scratch": true`) != 2 {
		t.Errorf("want two scratch volumes in %s", got)
	}
	v.admin("volume", "remove", v.path+"/moved/tmp")
	v.admin(restore...)
	wantTree(t, v.b+"/moved/tmp", want)
}

// importSnapshotsDir copies real directories named .snapshots to where those of an ancestor appear.
func (v *volumeTest) importSnapshotsDir() {
	const not = `not() { ! "$@"; }; ` // The shell's -e ignores a bare "!".
	t, source := v.T, v.TempDir()
	testkit.NeedPrograms(t, "rsync")
	harness.Shell(t, v.a, "mkdir root user cp; touch root/f user/f; chown -R 1000:1000 user")
	v.admin("snapshot", "create", v.path, "s")
	harness.Shell(t, source, "mkdir -p .snapshots/1; echo data >.snapshots/1/info; touch f; chmod 750 .snapshots; chown -R 7:8 .")
	harness.Shell(t, v.a, not+`not mkdir .snapshots/t; not rsync -r `+source+`/ ./; test -d root/.snapshots/s`)
	harness.Shell(t, v.a, "rsync -aHAXS "+source+"/ root/; cp -a "+source+"/. cp/")
	for _, dir := range []string{"root", "cp"} {
		harness.Shell(t, v.b, "diff -r "+source+" "+dir+"; test $(stat -c %a:%u:%g "+dir+"/.snapshots) = 750:7:8")
	}
	harness.Shell(t, v.a, "rm -r root/.snapshots; test -d root/.snapshots/s; rsync -r "+source+"/ root/; diff -r "+source+" root")

	const as = "setpriv --clear-groups --regid 1000 --reuid "
	harness.Shell(t, v.a+"/user", not+"not "+as+"1001 touch .snapshots/x; test -d .snapshots/s; "+as+"1000 touch .snapshots/x")
	if got := harness.Shell(t, v.b+"/user", "stat -c %u .snapshots; ls .snapshots"); got != "1000\nx\n" {
		t.Errorf("the user's directory: %q", got)
	}
}

func TestFileBackupLeavesScratchVolumesOut(t *testing.T) {
	needRestic(t)
	c, repo := harness.Start(t, oneServer), t.TempDir()
	m, cli := harness.Mount(t, c, "mnt"), backupCLI{t, c, *resticFlag}
	harness.Shell(t, m.Point, "mkdir p; echo 1 >p/code")
	harness.Admin(t, c, "volume", "create", "--scratch", "/p/tmp", "--quota-inodes", "50")
	harness.Shell(t, m.Point, "echo 1 >p/tmp/old")
	out, _, err := cli.run("create", "/p", repo)
	must(t, err)
	harness.WantText(t, out, "/p/tmp")

	harness.Shell(t, m.Point, "echo 2 >p/code; mv p/tmp/old p/tmp/new; chmod 700 p/tmp")
	want := describeTree(t, m.Point+"/p/tmp")
	for _, to := range []string{"/p", "/back"} {
		out, _, err = cli.run("restore", repo, "latest", "--to", to, "--overwrite")
		must(t, err)
		harness.WantText(t, out, "the scratch volume", to+"/tmp")
	}
	wantTree(t, m.Point+"/p/tmp", want)
	if got := harness.Shell(t, m.Point, "cat p/code back/code; ls -A back/tmp"); got != "1\n1\n" {
		t.Errorf("restored %q", got)
	}
	harness.WantText(t, harness.Admin(t, c, "volume", "list", "/back/tmp", "--json"), `"scratch": true`, `"quota_inodes": 50`)
}

func TestReleasedRestoreSparesScratchVolumes(t *testing.T) {
	testkit.Long(t)
	release.Since(t, "0.2.0", func(t *testing.T, r release.Release) {
		released, c := r.Build(t, "cfs"), harness.Start(t, oneServer)
		m := harness.Mount(t, c, "mnt")
		harness.Admin(t, c, "snapshot", "create", "/", "before")
		harness.Admin(t, c, "volume", "create", "--scratch", "/tmp")
		harness.Shell(t, m.Point, "echo data >tmp/f")
		harness.Admin(t, c, "snapshot", "create", "/", "after")
		for _, name := range []string{"after", "before"} {
			out, _ := exec.Command(released, "admin", "--server", c.AdminAddr(1), "snapshot", "restore", "/", name, "--overwrite", "--delete").CombinedOutput()
			harness.WantText(t, string(out), "scratch volume")
			posixcheck.SameBytes(t, "the scratch file", m.Point+"/tmp/f", []byte("data\n"))
		}
	})
}

func TestRestoredGrantKeepsUserQuotas(t *testing.T) {
	c := harness.Start(t, func(s *cluster.Spec) { s.Nodes, s.Devices, s.TLS = 1, 1, true })
	harness.Shell(t, harness.Mount(t, c, "mnt").Point, "mkdir -p home/alice")
	harness.Admin(t, c, "grant", "create", "laptop", "--rw", "/home/alice")
	harness.Admin(t, c, "snapshot", "create", "/home", "s")
	harness.Admin(t, c, "snapshot", "restore", "/home", "s", "--to", "/copy")
	harness.WantText(t, harness.Admin(t, c, "volume", "list", "/copy/alice", "--json"), `"inherits_quotas": true`)
}
