package admin

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/claudefs/claudefs/cluster"
	"github.com/claudefs/claudefs/internal/testkit"
	"github.com/claudefs/claudefs/test/internal/harness"
)

// wantReported checks that a result reaches the status and the events.
func wantReported(t *testing.T, c *cluster.Cluster, text string) {
	t.Helper()
	harness.WantText(t, harness.Admin(t, c, "status"), text)
	wantBackupEvent(t, c, text)
}

func wantBackupEvent(t *testing.T, c *cluster.Cluster, text string) {
	t.Helper()
	testkit.Eventually(t, "the event "+text, func() bool { return strings.Contains(harness.Admin(t, c, "events"), text) })
}

func wantBackupMetrics(t *testing.T, c *cluster.Cluster, failed, skipped float64) {
	t.Helper()
	if f, s := fileBackupMetric(t, c, "failed_directories"), fileBackupMetric(t, c, "skipped_files"); f != failed || s != skipped {
		t.Errorf("the metrics count %v failures and %v skipped files, want %v and %v", f, s, failed, skipped)
	}
	if status := harness.Admin(t, c, "status"); failed+skipped == 0 && strings.Contains(status, "the file backup of") {
		t.Errorf("the status still warns:\n%s", status)
	}
}

func (b backupCLI) complete(repo string) []backupResult {
	return slices.DeleteFunc(b.list(repo), func(r backupResult) bool { return !r.Complete })
}

func TestFileBackupIsIncompleteUntilChecked(t *testing.T) {
	needRestic(t)
	c, repo := harness.Start(t, oneServer), t.TempDir()
	m, cli := harness.Mount(t, c, "mnt"), backupCLI{t, c, *resticFlag}
	harness.Shell(t, m.Point, "mkdir -p p/empty; for i in $(seq 20); do echo $i >p/f$i; done")
	var good backupResult
	cli.ok(&good, "create", "/p", repo)
	wantBackupEvent(t, c, `the file backup of "/p" is complete`)

	without := func(name string) backupCLI { return cli.before(`set -- "$@" --exclude=` + name) }
	for _, f := range []struct {
		cli         backupCLI
		err, report string
	}{
		{cli.before("umount files"), "mount was removed", "the temporary mount was removed"},
		{without("f7"), "but its snapshot has 21 files", "the backup does not match its snapshot"},
		{without("empty"), "in 2 directories", "the backup does not match its snapshot"},
		{cli.on("tag", "exit 0"), "still marked as incomplete", "cannot mark the backup as complete"},
		{cli.on("snapshots", "exit 12"), "wrong repository password", "cannot open the repository"},
	} {
		f.cli.fails(f.err, "create", "/p", repo, "--keep-last", "1")
		wantReported(t, c, `the file backup of "/p" failed: `+f.report)
		wantBackupMetrics(t, c, 1, 0)
	}
	cli.on("tag", "kill -9 $PPID; exit").fails("killed", "create", "/p", repo, "--keep-last", "1")
	expireBackupSessions(t, c)
	wantReported(t, c, "it was killed")
	if got := cli.complete(repo); !good.Checked || !slices.Equal(got, []backupResult{good}) {
		t.Fatalf("the complete backups are %v, want %v", got, good)
	}

	// An append-only repository keeps the snapshot that restic replaces.
	saved := t.TempDir()
	appendOnly := cli.on("tag", fmt.Sprintf(`cp %[1]s/snapshots/* %[2]s; %[3]q "$@"; cp -n %[2]s/* %[1]s/snapshots; exit 0`, repo, saved, *resticFlag))
	before := len(cli.list(repo))
	appendOnly.ok(&good, "create", "/p", repo)
	if list := cli.list(repo); len(list) != before+1 || list[before] != good || good.Unchanged < 20 {
		t.Errorf("got %v, want one more backup, %v, that reads no file again", list, good)
	}
	wantBackupMetrics(t, c, 0, 0)
	cli.ok(nil, "restore", repo, "latest", "--to", "/back")
	wantSameTree(t, m.Point+"/p", m.Point+"/back")
}

func TestFileBackupSkipsAndExcludes(t *testing.T) {
	needRestic(t)
	c, repo := harness.Start(t, oneServer), t.TempDir()
	m, cli := harness.Mount(t, c, "mnt"), backupCLI{t, c, *resticFlag}
	const odd = "db\n[*$HOME\\ \xff "
	harness.Shell(t, m.Point, "mkdir -p p/cache p/a/x p/sub/cache; touch p/cache/f p/a/b p/a/x/b p/a/x/c p/sub/cache/f p/sub/f.o p/files")
	for _, name := range []string{odd, strings.Replace(odd, "\n", "x", 1)} {
		must(t, os.WriteFile(filepath.Join(m.Point, "p", name), []byte("data"), 0o644))
	}
	var holder, last backupResult
	cli.ok(&holder, "create", "/p", repo)

	must(t, os.Truncate(filepath.Join(m.Point, "p", odd), 16<<40))
	args := []string{"create", "/p", repo, "--keep-last", "1", "--exclude", "/p/cache", "--exclude", "*.o", "--exclude", "a/**/b", "--exclude", "run"}
	cli.ok(nil, args...)
	_, stderr, err := cli.run(args...)
	must(t, err)
	harness.WantText(t, stderr, fmt.Sprintf("skipped %q", "/p/"+odd), "keeping backup "+holder.ID[:8])
	wantReported(t, c, `the file backup of "/p" skipped 1 file: "/p/db`)
	wantBackupMetrics(t, c, 0, 1)
	if list := cli.list(repo); len(list) != 2 || list[0] != holder || list[1].Skipped != 1 {
		t.Fatalf("got %v, want %v and one that skips a file", list, holder)
	}
	cli.ok(nil, "restore", repo, "latest", "--to", "/back")
	got := harness.Output(t, "sh", "-c", `cd "$0"; find . -type f | cut -b-14 | LC_ALL=C sort`, m.Point+"/back")
	if want := "./a/x/c\n./dbx[*$HOME\\ \n./files\n./sub/cache/f"; strings.TrimSpace(got) != want {
		t.Errorf("restored\n%s\nwant\n%s", got, want)
	}

	// A failure, or the backup of another directory, does not end the warning.
	cli.before("exit 1").fails("exit status 1", args...)
	cli.ok(nil, "create", "/back", t.TempDir())
	wantBackupMetrics(t, c, 1, 1)

	must(t, os.Truncate(filepath.Join(m.Point, "p", odd), 8<<20))
	if cli.ok(&last, append(args, "--max-holes", "4MiB")...); last.Skipped != 1 {
		t.Errorf("--max-holes skipped %d files", last.Skipped)
	}
	cli.ok(&last, args...)
	if list := cli.list(repo); !slices.Equal(list, []backupResult{last}) {
		t.Errorf("got %v, want only %v", list, last)
	}
	wantBackupMetrics(t, c, 0, 0)
}

func TestFileBackupSkipsPathsThatAreTooLong(t *testing.T) {
	needRestic(t)
	c := harness.Start(t, oneServer)
	root, err := os.OpenRoot(harness.Mount(t, c, "mnt").Point)
	must(t, err)
	defer root.Close()
	deep := strings.Repeat(strings.Repeat("d", 199)+"/", 20)
	must(t, root.MkdirAll(deep, 0o755))
	for _, length := range []int{89, 90} { // With "files/", the longer one exceeds PATH_MAX.
		must(t, root.WriteFile(deep+strings.Repeat("f", length), nil, 0o644))
	}
	var b backupResult
	if (backupCLI{t, c, *resticFlag}).ok(&b, "create", "/", t.TempDir()); !b.Complete || b.Skipped != 1 {
		t.Errorf("got %+v, want a complete backup that skips one file", b)
	}
}

func TestFileBackupIgnoresTheDeviceNumber(t *testing.T) {
	needRestic(t)
	c, repo := harness.Start(t, oneServer), t.TempDir()
	m, cli := harness.Mount(t, c, "mnt"), backupCLI{t, c, *resticFlag}
	harness.Shell(t, m.Point, "for i in $(seq 30); do mkdir -p p/$i; echo $i >p/$i/f; done")
	var first, second struct {
		Added int `json:"added_bytes"`
	}
	cli.ok(&first, "create", "/p", repo)
	harness.Mount(t, c, "takes-the-number")
	if cli.ok(&second, "create", "/p", repo); second.Added > first.Added/10 {
		t.Errorf("uploaded %d bytes, and then %d", first.Added, second.Added)
	}
}
