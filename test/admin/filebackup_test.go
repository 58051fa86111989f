package admin

import (
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/cluster"
	"github.com/claudefs/claudefs/internal/testkit"
	"github.com/claudefs/claudefs/internal/verify/posixcheck"
	"github.com/claudefs/claudefs/test/internal/harness"
	"github.com/claudefs/claudefs/test/internal/release"
)

var resticFlag = flag.String("backup.restic", "", "restic 0.18 or later, for the tests of cfs backup")

func needRestic(t *testing.T) {
	if *resticFlag == "" {
		t.Skip(`needs -backup.restic: "make backup-test" runs it`)
	}
	testkit.NeedPrograms(t, "rsync")
	t.Setenv("RESTIC_PASSWORD", "secret")
	t.Setenv("RESTIC_PASSWORD_FILE", "")
	t.Setenv("RESTIC_PASSWORD_COMMAND", "")
	t.Setenv("RESTIC_CACHE_DIR", t.TempDir())
}

// backupResult holds fields of the JSON documents of "cfs backup".
type backupResult struct {
	ID        string
	Complete  bool
	Checked   bool
	Files     int
	Skipped   int `json:"skipped_files"`
	Unchanged int `json:"unchanged_files"`
}

// backupCLI runs "cfs backup" against a cluster.
type backupCLI struct {
	t       *testing.T
	c       *cluster.Cluster
	program string
}

func (b backupCLI) run(args ...string) (stdout, stderr string, err error) {
	return harness.RunCFS(b.t, append([]string{"backup", "--json", "--restic", b.program, "--server", b.c.AdminAddr(1)}, args...)...)
}

func (b backupCLI) ok(doc any, args ...string) {
	b.t.Helper()
	stdout, stderr, err := b.run(args...)
	if err != nil || strings.Contains(stderr, "status will not show") {
		b.t.Fatalf("cfs backup %q: %v\n%s", args, err, stderr)
	}
	if doc != nil {
		must(b.t, json.Unmarshal([]byte(stdout), doc))
	}
}

func (b backupCLI) fails(want string, args ...string) {
	b.t.Helper()
	if _, stderr, err := b.run(args...); err == nil || !strings.Contains(fmt.Sprint(stderr, err), want) {
		b.t.Fatalf("cfs backup %q: got %v, want a failure with %q:\n%s", args, err, want, stderr)
	}
}

func (b backupCLI) list(repo string) []backupResult {
	var doc struct{ Backups []backupResult }
	b.ok(&doc, "list", repo)
	return doc.Backups
}

// before returns a CLI that runs a shell command just before "restic backup".
func (b backupCLI) before(command string) backupCLI { return b.on("backup", command) }

// on is like before for any of restic's commands.
func (b backupCLI) on(verb, command string) backupCLI {
	script := fmt.Sprintf("#!/bin/sh\n[ $1 != %s ] || { %s; }\nexec %q \"$@\"\n", verb, command, b.program)
	b.program = filepath.Join(b.t.TempDir(), "restic")
	must(b.t, os.WriteFile(b.program, []byte(script), 0o700))
	return b
}

func oneServer(s *cluster.Spec) { s.Nodes, s.Devices = 1, 1 }

// startBucket returns a repository on the S3 gateway of a separate cluster.
func startBucket(t *testing.T) string {
	testkit.Build(t, "cfs-s3")
	env := harness.DemoUp(t, "--with", "s3")
	if env["AWS_ACCESS_KEY_ID"] == "" || env["AWS_SECRET_ACCESS_KEY"] == "" {
		t.Fatal("the demo has no access key, so restic would look for other credentials")
	}
	t.Setenv("AWS_ACCESS_KEY_ID", env["AWS_ACCESS_KEY_ID"])
	t.Setenv("AWS_SECRET_ACCESS_KEY", env["AWS_SECRET_ACCESS_KEY"])
	t.Setenv("AWS_SESSION_TOKEN", "")
	t.Setenv("AWS_EC2_METADATA_DISABLED", "true")
	return "s3:" + env["AWS_ENDPOINT_URL"] + "/backups"
}

func writeBackupTree(t *testing.T, dir string) {
	harness.Shell(t, dir, `mkdir -p projects/nested empty; for i in $(seq 100); do seq $i >projects/nested/$i; done
		echo before >edited; echo 1 >one; echo 2 >two; touch -r one two
		echo linked >projects/link; ln projects/link link; ln -s nowhere symlink; mkfifo fifo; mknod null c 1 3
		echo start >sparse; truncate -s 64M sparse; echo end >>sparse
		echo x >setuid; chown -h 1234:5678 setuid symlink .; chmod 6711 setuid; chmod 1751 .`)
	must(t, os.WriteFile(dir+"/projects/large", posixcheck.Content(1, 9<<20), 0))
	must(t, os.WriteFile(dir+"/not\nUTF-8 \xff", nil, 0o644))
	for _, name := range []string{dir, dir + "/projects/large"} {
		must(t, unix.Setxattr(name, "user.note", []byte("\x00\xff"), 0))
		must(t, unix.Setxattr(name, "trusted.note", []byte("t"), 0))
		must(t, unix.Setxattr(name, "system.posix_acl_access", harness.ACLFor(77), 0))
	}
	must(t, unix.Setxattr(dir+"/projects", "system.posix_acl_default", harness.ACLFor(78), 0))
}

func wantSameTree(t *testing.T, want, got string) {
	t.Helper()
	if diff := harness.Output(t, "rsync", "-naHAXc", "--itemize-changes", "--delete", want+"/", got+"/"); diff != "" {
		t.Errorf("%s differs from %s:\n%s", got, want, diff)
	}
}

// savedSettings describes the volumes, quotas and schedules.
func savedSettings(t *testing.T, c *cluster.Cluster) string {
	var doc struct {
		Volumes []struct {
			Path   string
			Bytes  uint64 `json:"quota_bytes"`
			Inodes uint64 `json:"quota_inodes"`
		}
	}
	must(t, c.AdminJSON(t.Context(), &doc, "volume", "list"))
	return fmt.Sprintln(doc, harness.Admin(t, c, "snapshot", "schedule", "list"))
}

func fileBackupMetric(t *testing.T, c *cluster.Cluster, name string) float64 {
	leader, err := c.WaitLeader(t.Context())
	must(t, err)
	metrics, err := c.NodeMetrics(t.Context(), leader)
	must(t, err)
	return metrics["claudefs_file_backup_"+name]
}

func fileBackupAge(t *testing.T, c *cluster.Cluster) float64 {
	return fileBackupMetric(t, c, "age_seconds")
}

func TestFileBackupOutlivesTheCluster(t *testing.T) {
	needRestic(t)
	repo, reference := startBucket(t), harness.TempDir(t)
	var good backupResult
	var settings, lostDir, name string
	if !t.Run("lost cluster", func(t *testing.T) {
		c := harness.Start(t, func(s *cluster.Spec) { s.TLS, s.MasterKeyFile = true, harness.NewKeyFile(t, 1) })
		m, cli := harness.Mount(t, c, "mnt"), backupCLI{t, c, *resticFlag}
		writeBackupTree(t, m.Point)
		harness.Admin(t, c, "volume", "set", "/", "--quota-inodes", "1M")
		harness.Admin(t, c, "volume", "create", "/projects", "--quota-bytes", "1MiB") // below its usage
		harness.Admin(t, c, "volume", "create", "/projects/nested", "--quota-inodes", "500")
		harness.Admin(t, c, "snapshot", "schedule", "set", "/projects", "daily", "--every", "1d", "--keep", "3")
		harness.WantText(t, harness.Admin(t, c, "status"), "file data has no backup")
		cli.ok(nil, "create", "/", repo)

		// Three files change, but keep their size and mtime.
		harness.Shell(t, m.Point, "touch -r edited t; echo after! 1<>edited; touch -r t edited; mv one t; mv two one; mv t two")
		cli.ok(&good, "create", "/", repo, "--keep-last", "1")
		if read := good.Files - good.Unchanged; read != 4 {
			t.Errorf("the second backup read %d of %d files, want 3 and the settings", read, good.Files)
		}
		if status := harness.Admin(t, c, "status"); strings.Contains(status, "has no backup") || !strings.Contains(status, "ago, of /") {
			t.Errorf("the status does not show the backup:\n%s", status)
		}
		if age := fileBackupAge(t, c); age <= 0 || math.IsInf(age, 1) {
			t.Errorf("the backup's age is %v", age)
		}
		harness.Output(t, "rsync", "-aHAXS", m.Point+"/", reference)
		settings, lostDir, name = savedSettings(t, c), c.Dir(), c.ClusterID()
	}) {
		return
	}
	if _, err := os.Stat(lostDir); !errors.Is(err, os.ErrNotExist) {
		t.Fatalf("the devices and data directories were not destroyed: %v", err)
	}
	t.Setenv("RESTIC_CACHE_DIR", t.TempDir())

	c := harness.Start(t, func(s *cluster.Spec) { s.Nodes, s.Devices, s.ClusterID = 2, 1, name })
	m, cli := harness.Mount(t, c, "mnt"), backupCLI{t, c, *resticFlag}
	var empty backupResult
	cli.ok(&empty, "create", "/", repo, "--keep-last", "1")
	if got := cli.list(repo); !slices.Equal(got, []backupResult{good, empty}) {
		t.Fatalf("got the backups %v, want %v and %v", got, good, empty)
	}
	cli.fails(good.ID[:8], "restore", repo, "latest", "--to", "/")
	cli.ok(nil, "verify", repo)
	cli.ok(nil, "restore", repo, good.ID[:8], "--to", "/")
	wantSameTree(t, reference, m.Point)
	if got := savedSettings(t, c); got != settings {
		t.Errorf("got the settings\n%s\nwant\n%s", got, settings)
	}
	var st unix.Stat_t
	if must(t, unix.Stat(m.Point+"/sparse", &st)); st.Blocks*512 > st.Size/8 {
		t.Errorf("the sparse file has %d blocks", st.Blocks)
	}

	plain := harness.TempDir(t)
	harness.Output(t, *resticFlag, "-r", repo, "restore", good.ID, "--sparse", "--target", plain)
	wantSameTree(t, reference, plain+"/files")
}

func TestFileBackupFailures(t *testing.T) {
	needRestic(t)
	c, repo := harness.Start(t, oneServer), t.TempDir()
	m, cli := harness.Mount(t, c, "mnt"), backupCLI{t, c, *resticFlag}
	killedDir := filepath.Join(t.TempDir(), "killed")
	const dir = "/a, b"
	harness.Admin(t, c, "volume", "create", dir, "--quota-inodes", "4321")
	writeBackupTree(t, m.Point+dir)
	cli.fails("no restic repository", "list", repo)
	cli.fails("does not exist", "create", "/missing", repo)
	cli.fails("would be lost with it", "create", dir, m.Point+"/repo")

	// Without its capabilities, root cannot read the files of others.
	blind := cli.before(fmt.Sprintf(`exec setpriv --bounding-set=-dac_override,-dac_read_search %q "$@"`, *resticFlag))
	blind.fails("marked as incomplete", "create", dir, repo)
	harness.WantText(t, harness.Admin(t, c, "status"), `some files could not be read: "/a, b`)
	if age := fileBackupAge(t, c); !math.IsInf(age, 1) {
		t.Errorf("an incomplete backup has set the age to %v", age)
	}
	cli.before("kill $PPID; exec sleep 60").fails("exit status 1", "create", dir, repo)
	cli.before("pwd >"+killedDir+"; kill -9 $PPID; exit").fails("killed", "create", dir, repo)
	wantSnapshots := func(n int) {
		t.Helper()
		// The space leaves out the name of a snapshot's mount, which has the prefix too.
		if list := harness.Admin(t, c, "snapshot", "list"); strings.Count(list, " cfs-backup-") != n {
			t.Fatalf("want %d snapshots:\n%s", n, list)
		}
	}
	cli.ok(nil, "create", dir, repo)
	wantSnapshots(1) // The killed command still has a session.
	expireBackupSessions(t, c)
	blind.fails("marked as incomplete", "create", dir, repo, "--keep-last", "1")
	wantSnapshots(0)
	left := strings.TrimSpace(harness.Output(t, "cat", killedDir))
	if _, err := os.Stat(left); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("%s is left behind: %v", left, err)
	}

	cli.ok(nil, "restore", repo, "latest", "--to", "/copy")
	wantSameTree(t, m.Point+dir, m.Point+"/copy")
	harness.WantText(t, savedSettings(t, c), "{/copy 0 4321}")
	harness.Shell(t, m.Point+"/copy", "rm -r projects/nested; echo BEFORE >edited")
	cli.fails("is not empty", "restore", repo, "latest", "--to", "/copy")
	cli.ok(nil, "restore", repo, "latest", "--to", "/copy", "--overwrite")
	wantSameTree(t, m.Point+dir, m.Point+"/copy")

	harness.Shell(t, repo, `printf damage | dd of="$(ls -S data/*/* | head -1)" bs=1 seek=1000 conv=notrunc`)
	cli.fails("repository contains errors", "verify", repo)
	cli.fails("restore is incomplete", "restore", repo, "latest", "--to", "/damaged")
	t.Setenv("RESTIC_PASSWORD", "wrong")
	cli.fails("wrong repository password", "create", dir, repo)
}

func TestFileBackupOfRelease(t *testing.T) {
	needRestic(t)
	release.Since(t, "0.3.0", func(t *testing.T, r release.Release) {
		released, repo := r.Build(t, "cfs"), filepath.Join(t.TempDir(), "repository")
		old := harness.Start(t, func(s *cluster.Spec) { s.Nodes, s.Devices, s.TLS, s.Binary = 1, 1, true, released })
		source := harness.Mount(t, old, "mnt").Point
		writeBackupTree(t, source)
		harness.Admin(t, old, "volume", "create", "/projects", "--quota-bytes", "1GiB")
		harness.Admin(t, old, "quota", "set", "/projects", "--user", "4321", "--quota-inodes", "77")
		harness.Admin(t, old, "grant", "create", "team", "--rw", "/projects/nested")
		harness.Output(t, released, "backup", "create", "/", repo, "--restic", *resticFlag, "--server", old.AdminAddr(1))

		c := harness.Start(t, func(s *cluster.Spec) { s.Nodes, s.Devices, s.TLS = 1, 1, true })
		backupCLI{t, c, *resticFlag}.ok(nil, "restore", repo, "latest", "--to", "/")
		wantSameTree(t, source, harness.Mount(t, c, "mnt").Point)
		if got, want := savedSettings(t, c), savedSettings(t, old); got != want {
			t.Errorf("got the settings\n%s\nwant\n%s", got, want)
		}
		harness.WantText(t, harness.Admin(t, c, "quota", "list", "/projects"), "4321", "77")
		harness.WantText(t, harness.Admin(t, c, "grant", "list"), "team", "/projects/nested")
	})
}
