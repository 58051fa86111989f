package admin

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/cluster"
	"github.com/claudefs/claudefs/test/internal/harness"
)

func wantNoStaging(t *testing.T, point string) {
	t.Helper()
	if left, _ := filepath.Glob(point + "/.cfs-backup-*"); len(left) > 0 {
		t.Errorf("left behind: %q", left)
	}
}

func expireBackupSessions(t *testing.T, c *cluster.Cluster) {
	for line := range strings.Lines(harness.Admin(t, c, "sessions")) {
		if strings.Contains(line, "cfs-backup-") {
			harness.Admin(t, c, "session", "expire", strings.Fields(line)[0])
		}
	}
}

func TestFileBackupRestoresSelectedFiles(t *testing.T) {
	needRestic(t)
	c, repo := harness.Start(t, oneServer), t.TempDir()
	m, cli := harness.Mount(t, c, "mnt"), backupCLI{t, c, *resticFlag}
	dir := m.Point + "/p"
	harness.Shell(t, m.Point, "mkdir -p p/d/e p/gone; cd p; for f in d/a d/b d/e/c gone/f gone/g; do echo old >$f; done; chmod 710 gone")
	odd := []string{"*", "two\nlines", "\xff ", "[a]$HOME\\", "#"}
	for _, name := range odd {
		must(t, os.WriteFile(dir+"/d/"+name, []byte("old\n"), 0o644))
	}
	harness.Admin(t, c, "volume", "create", "/p/gone", "--quota-inodes", "77")
	cli.ok(nil, "create", "/p", repo)
	harness.Shell(t, dir, "rm -r gone d/e; for f in d/*; do echo new >\"$f\"; done; chmod 700 d")
	restore := []string{"restore", repo, "latest", "--to", "/p"}
	wantTree := func(want string) {
		t.Helper()
		harness.WantText(t, harness.Shell(t, dir, "echo $(cat d/a d/b d/e/c; ls gone; stat -c %a d gone)"), want)
		wantNoStaging(t, m.Point)
	}

	cli.fails(`has changed, such as "/p/d/a"`, append(restore, "--include", "/p/d/a", "--include", "d/e", "--include", "/p/gone/f")...)
	wantTree("new new old f 700 710")
	harness.WantText(t, savedSettings(t, c), "{/p/gone 0 77}")

	cli.fails(`pass --to /p to`, "restore", repo, "latest", "--to", "/", "--include", "/p/d/a", "--overwrite")

	list := filepath.Join(t.TempDir(), "list")
	must(t, os.WriteFile(list, []byte("# nothing\n"), 0o600))
	cli.fails("has no paths", append(restore, "--files-from", list, "--overwrite")...)
	text := "/p/never\n/elsewhere\n/p/d/a/x\n"
	for _, name := range odd {
		text += fmt.Sprintf("%q\n", "/p/d/"+name)
	}
	must(t, os.WriteFile(list, []byte(text), 0o600))
	stdout, stderr, err := cli.run(append(restore, "--files-from", list, "--overwrite")...)
	harness.WantText(t, fmt.Sprint(stdout, stderr, err), "lacks 3 included paths", "/p/never", "/elsewhere", "exit status 1")
	wantTree("new new old f 700 710")
	for _, name := range odd {
		harness.WantContent(t, dir+"/d/"+name, []byte("old\n"))
	}

	cli.ok(nil, "restore", repo, "latest", "--to", "/new", "--include", "d/b")
	harness.WantText(t, harness.Shell(t, m.Point, "echo $(find new) $(cat new/d/b)"), "new new/d new/d/b old")
}

// A long list gives the same files as a short one, although restic does not restore all of them.
func TestFileBackupRestoresLongList(t *testing.T) {
	needRestic(t)
	c, repo, list := harness.Start(t, oneServer), t.TempDir(), filepath.Join(t.TempDir(), "list")
	m, cli := harness.Mount(t, c, "mnt"), backupCLI{t, c, *resticFlag}
	// The command serves the mount that it writes to. With one CPU, it hangs for certain if a call
	// waits for that mount without giving the CPU up.
	t.Setenv("GOMAXPROCS", "1")
	dir := m.Point + "/p"
	must(t, os.Mkdir(dir, 0o755))
	writeBackupTree(t, dir)
	harness.Shell(t, dir, "chown 7:8 projects/nested; chmod 3775 projects/nested; chmod +t one; ln -s projects/nested alias; echo x >empty/unlisted")
	cli.ok(nil, "create", "/p", repo)
	harness.Shell(t, dir, fmt.Sprintf(`rm empty/unlisted; rmdir empty; (find . ! -type d -print0; printf 'alias/1\0'; seq -f absent/%%g 1000 | tr '\n' '\0') >%q`, list))

	// restic gets the settings, two hard links, two symbolic links, the FIFO and the device.
	counted := cli.on("restore", `for a; do case $a in --include-file=*) [ $(wc -l <"${a#*=}") = 7 ] || exit 1; esac; done`)
	counted.fails("lacks 1001 included paths", "restore", repo, "latest", "--to", "/copy", "--files-from", list)
	harness.Shell(t, m.Point, "touch -r copy p")
	wantSameTree(t, dir, m.Point+"/copy")
	harness.WantText(t, harness.Shell(t, m.Point, "[ $(du -k copy/sparse | cut -f1) -lt 1024 ] && echo sparse"), "sparse")

	harness.Shell(t, repo, `printf damage | dd of="$(ls -S data/*/* | head -1)" bs=1 seek=4000000 conv=notrunc`)
	cli.fails(`cannot restore "/p/projects/large"`, "restore", repo, "latest", "--to", "/second", "--files-from", list)
	harness.WantText(t, harness.Shell(t, m.Point, "echo $(ls second/projects) $(cat second/one)"), "link nested 1")
}

// restic's cost is the product of its patterns and the names that it visits, so it gets only the
// listed paths that have special files.
func TestFileBackupRestoresLongListOfDirectoriesAndLinks(t *testing.T) {
	needRestic(t)
	c, repo, list := harness.Start(t, oneServer), t.TempDir(), filepath.Join(t.TempDir(), "list")
	m, cli := harness.Mount(t, c, "mnt"), backupCLI{t, c, *resticFlag}
	dir := m.Point + "/p"
	must(t, os.MkdirAll(dir+"/tree", 0o755))
	writeBackupTree(t, dir+"/tree")
	for i := range 350 {
		name := fmt.Sprint(dir, "/", i)
		must(t, os.Mkdir(name, 0o750))
		must(t, os.WriteFile(name+"/file", []byte(name), 0o640))
		must(t, os.Link(name+"/file", name+".link"))
		must(t, os.Symlink("tree/edited", name+".symlink"))
	}
	harness.Shell(t, dir, `ln tree/link third; mkfifo fifo tree/projects/fifo; setfacl -b tree/projects/fifo
		chown -h 7:8 0.symlink; touch -h -d @1000000000 0.symlink 0; echo x >unlisted`)
	must(t, unix.Lsetxattr(dir+"/0.symlink", "trusted.note", []byte("t"), 0))
	cli.ok(nil, "create", "/p", repo)
	harness.Shell(t, dir, fmt.Sprintf("rm unlisted; ls >%q", list))

	// restic gets the settings, the FIFO and the tree.
	counted := cli.on("restore", `for a; do case $a in --include-file=*) [ $(wc -l <"${a#*=}") = 3 ] || exit 1; esac; done`)
	counted.ok(nil, "restore", repo, "latest", "--to", "/copy", "--files-from", list)
	harness.Shell(t, m.Point, "touch -r copy p")
	wantSameTree(t, dir, m.Point+"/copy")
	harness.WantText(t, harness.Shell(t, m.Point, "echo $(stat -c %h copy/third copy/0.link) $(stat -c %Y copy/0.symlink)"), "3 2 1000000000")

	harness.Shell(t, repo, `printf damage | dd of="$(ls -S data/*/* | head -1)" bs=1 seek=4000000 conv=notrunc`)
	cli.fails(`cannot restore "/p/tree/projects/large"`, "restore", repo, "latest", "--to", "/second", "--files-from", list)
	harness.WantText(t, harness.Shell(t, m.Point, "echo $(ls second/tree/projects) $(cat second/tree/one)"), "fifo link nested 1")
}

func TestFileBackupOverwriteHarmsNothing(t *testing.T) {
	needRestic(t)
	c, repo, reference := harness.Start(t, oneServer), t.TempDir(), harness.TempDir(t)
	m, cli := harness.Mount(t, c, "mnt"), backupCLI{t, c, *resticFlag}
	writeBackupTree(t, m.Point)
	harness.Admin(t, c, "volume", "create", "/projects") // "link" now has a name in each volume.
	cli.ok(nil, "create", "/", repo)
	harness.Output(t, "rsync", "-aHAXS", m.Point+"/", reference)
	var result struct{ Copied struct{ Restored int } }
	restore := []string{"restore", repo, "latest", "--to", "/", "--overwrite"}
	if cli.ok(&result, restore...); result.Copied.Restored > 1 {
		t.Errorf("replaced %d names of an intact tree", result.Copied.Restored)
	}
	harness.WantContent(t, m.Point+"/link", []byte("linked\n"))
	harness.WantContent(t, m.Point+"/projects/link", []byte("linked\n"))

	harness.Shell(t, m.Point, "echo newer >edited; rm one symlink projects/large; echo file >symlink; rmdir empty; echo file >empty; echo x >extra")
	const describe = "cat edited symlink empty extra; ls"
	before := harness.Shell(t, m.Point, describe)
	cli.on("restore", fmt.Sprintf(`%q "$@"; exit 1`, *resticFlag)).fails("is unchanged", restore...)
	wantNoStaging(t, m.Point)
	cli.on("restore", fmt.Sprintf(`%q "$@"; kill -9 $PPID; exit`, *resticFlag)).fails("killed", restore...)
	if after := harness.Shell(t, m.Point, describe); after != before {
		t.Errorf("failed restores changed\n%s\nto\n%s", before, after)
	}

	// A backup leaves out the files of a restore that may still be running.
	other := t.TempDir()
	cli.ok(nil, "create", "/", other)
	if list := harness.Output(t, *resticFlag, "-r", other, "ls", "latest"); strings.Contains(list, "/.cfs-backup-") {
		t.Errorf("the backup holds a staging directory:\n%.500s", list)
	}
	expireBackupSessions(t, c)
	cli.ok(nil, restore...)
	wantNoStaging(t, m.Point)
	diff := harness.Output(t, "rsync", "-naAXc", "--itemize-changes", "--delete", reference+"/", m.Point+"/")
	if strings.Join(strings.Fields(diff), " ") != "*deleting extra" {
		t.Errorf("want only the extra file to differ:\n%s", diff)
	}
}

func TestFileBackupRestoreGoesOnAfterDamagedFile(t *testing.T) {
	needRestic(t)
	c, repo := harness.Start(t, oneServer), t.TempDir()
	m, cli := harness.Mount(t, c, "mnt"), backupCLI{t, c, *resticFlag}
	harness.Shell(t, m.Point, "head -c 4M /dev/urandom >damaged; ln damaged link")
	cli.ok(nil, "create", "/", repo)
	harness.Shell(t, m.Point, "echo old >sound")
	cli.ok(nil, "create", "/", repo)
	harness.Shell(t, repo, `shred -fx -n1 "$(ls -S data/*/* | head -1)"`)
	harness.Shell(t, m.Point, "echo new >damaged; echo new >sound")

	stdout, stderr, err := cli.run("restore", repo, "latest", "--json=false", "--to", "/", "--overwrite")
	harness.WantText(t, fmt.Sprint(stdout, stderr, err), `Not restored: "/damaged"`, "could not restore some files", "exit status 1")
	harness.WantText(t, harness.Shell(t, m.Point, "echo $(cat damaged link sound)"), "new new old")
	wantNoStaging(t, m.Point)
}

// checkRestoredSettings checks the rule for settings. save records /p, and restore restores it.
func checkRestoredSettings(t *testing.T, c *cluster.Cluster, save func(), restore func(to string, flags ...string) string) {
	point := harness.Mount(t, c, "mnt").Point
	harness.Shell(t, point, "mkdir -p p/team p/gone; echo data >p/team/f; chmod 750 p/team")
	harness.Admin(t, c, "volume", "create", "/p/team", "--quota-inodes", "50")
	harness.Admin(t, c, "volume", "create", "/p/gone")
	harness.Admin(t, c, "grant", "create", "team", "--ro", "/p/team")
	harness.Admin(t, c, "snapshot", "schedule", "set", "/p", "daily", "--every", "1d", "--keep", "3")
	save()
	must(t, os.Remove(point+"/p/gone"))
	grants, schedules := harness.Admin(t, c, "grant", "list"), harness.Admin(t, c, "snapshot", "schedule", "list")
	wantUnchanged := func() {
		t.Helper()
		if got := harness.Admin(t, c, "grant", "list") + harness.Admin(t, c, "snapshot", "schedule", "list"); got != grants+schedules {
			t.Errorf("got\n%s\nwant\n%s", got, grants+schedules)
		}
	}

	harness.WantText(t, restore("/drill"), `Not restored: schedule "daily" of "/drill"`, `Not restored: grant "team"`)
	harness.WantText(t, savedSettings(t, c), "{/drill/gone 0 0}", "{/drill/team 0 50}")
	wantUnchanged()
	must(t, os.RemoveAll(point+"/drill"))

	harness.Admin(t, c, "volume", "set", "/p/team", "--quota-inodes", "60")
	restore("/p", "--overwrite")
	harness.WantText(t, savedSettings(t, c), "{/p/gone 0 0}", "{/p/team 0 60}")
	wantUnchanged()

	restore("/plain", "--no-settings")
	restore("/moved", "--schedules")
	if harness.WantText(t, harness.Admin(t, c, "snapshot", "schedule", "list"), "/moved"); strings.Contains(savedSettings(t, c), "/plain") {
		t.Error("--no-settings restored settings")
	}
}

func oneServerWithTLS(s *cluster.Spec) { s.Nodes, s.Devices, s.TLS = 1, 1, true }

func TestSnapshotRestoreSettings(t *testing.T) {
	c := harness.Start(t, oneServerWithTLS)
	checkRestoredSettings(t, c, func() { harness.Admin(t, c, "snapshot", "create", "/p", "s") }, func(to string, flags ...string) string {
		return harness.Admin(t, c, append([]string{"snapshot", "restore", "/p", "s", "--to", to}, flags...)...)
	})
}

func TestFileBackupRestoreSettings(t *testing.T) {
	needRestic(t)
	c, repo := harness.Start(t, oneServerWithTLS), t.TempDir()
	cli := backupCLI{t, c, *resticFlag}
	checkRestoredSettings(t, c, func() { cli.ok(nil, "create", "/p", repo) }, func(to string, flags ...string) string {
		stdout, stderr, err := cli.run(append([]string{"restore", repo, "latest", "--json=false", "--to", to}, flags...)...)
		if err != nil {
			t.Fatal(err, stderr)
		}
		return stdout
	})
}
