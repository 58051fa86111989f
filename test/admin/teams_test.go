package admin

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/cluster"
	"github.com/claudefs/claudefs/internal/testkit"
	"github.com/claudefs/claudefs/internal/verify/fsx"
	"github.com/claudefs/claudefs/test/internal/harness"
	"github.com/claudefs/claudefs/test/internal/release"
)

// TestConfinedMount follows the manual's page on teams.
func TestConfinedMount(t *testing.T) {
	testkit.Long(t)
	if harness.InChild(t) {
		return
	}
	c := harness.Start(t, func(s *cluster.Spec) { s.TLS, s.Nodes = true, 1 })
	admin := func(args string) string {
		return done(t, append(strings.Fields("admin "+args), "--server", c.SocketAddr(1))...)
	}
	trusted := harness.Mount(t, c, "mnt").Point
	harness.Shell(t, trusted, "mkdir -p -m 777 teams/vision teams/other datasets && seq 30000 | tee teams/other/secret >datasets/set")
	admin("grant create vision --rw /teams/vision --ro /datasets")
	point := harness.MountServers(t, c.Addrs(), "--tls=on", "--identity-dir", t.TempDir(), "--token", admin("token create --grant vision"))
	want := func(script, want string) {
		t.Helper()
		if got := strings.Join(strings.Fields(harness.Shell(t, point, "exec 2>&1; "+script)), " "); !strings.Contains(got, want) {
			t.Errorf("%s: got %q, want %q", script, got, want)
		}
	}
	want("find . | sort; echo end", ". ./datasets ./datasets/set ./teams ./teams/vision end")
	want("cp datasets/set teams/vision && tail -1 teams/vision/set", "30000")
	for _, change := range []string{"touch datasets/set", "truncate -s0 datasets/set", "rm datasets/set", "flock datasets/set true", "mkdir teams/other"} {
		want("! "+change, "Read-only file system")
	}
	harness.RunFSX(t, fsx.Basic, point+"/teams/vision", trusted+"/teams/vision")

	// Each call fails by itself, also where the mount would defer it.
	privileged := []string{"mknod null c 1 3", "cp set id && chmod u+s id", "install -m 2755 set gid",
		`perl -e 'use Fcntl; sysopen(F, "created", O_CREAT|O_WRONLY, 04755) or die $!'`}
	for i, change := range privileged {
		want(fmt.Sprintf("mkdir teams/vision/%[1]d && cd teams/vision/%[1]d && cp ../set . && ! (%[2]s) && sync .", i, change), "Operation not permitted")
	}
	netRaw := append([]byte{1, 0, 0, 2, 0, 0x20}, make([]byte, 14)...)
	if err := unix.Setxattr(point+"/teams/vision/set", "security.capability", netRaw, 0); err != unix.EPERM {
		t.Errorf("setting a file capability: %v, want EPERM", err)
	}
	want("cd teams/vision; mknod whiteout c 0 0 && mkdir -m 2775 shared && install -o 7 -g 7 -m 6755 set users && sync . && stat -c %a users", "6755")
	admin("grant set vision --limit-ops 100000")
	harness.WantText(t, strings.Join(strings.Fields(admin("grant list")), " "), "100000 - no")
	admin("grant set vision --privileged")
	want("cd teams/vision; "+strings.Join(privileged, " && ")+" && sync . && echo done", "done")

	admin("quota set /teams/vision --user default --quota-bytes 1MiB")
	asUser := "cd teams/vision; exec 3<" + harness.Binary(t) + "; setpriv --reuid 1042 --regid 1042 --clear-groups "
	want(asUser+"dd if=/dev/zero of=big bs=64k count=99 || true", "Disk quota exceeded")
	want(asUser+"/proc/self/fd/3 quota", "user 1042 1.0 MiB 1.0 MiB 1 - group 1042 1.0 MiB - 1 - volume")
	want(asUser+"/proc/self/fd/3 quota --user 7 || true", "only root")

	admin("grant set vision --ro /teams/other")
	testkit.Eventually(t, "the mount shows the new paths", func() bool {
		_, lost := os.Stat(point + "/datasets/set")
		_, gained := os.ReadFile(point + "/teams/other/secret")
		return os.IsNotExist(lost) && gained == nil
	})
}

// A client of release 0.3.0 would let every local user into a grant below a private directory.
func TestReleasedMountCannotStartBelowAPrivateDirectory(t *testing.T) {
	testkit.Long(t)
	released := release.Get(t, "0.3.0").Build(t, "cfs")
	c := harness.Start(t, func(s *cluster.Spec) { s.TLS, s.Nodes = true, 1 })
	harness.Shell(t, harness.Mount(t, c, "mnt").Point, "mkdir -p lab/data && chmod 750 lab")
	harness.Admin(t, c, "grant", "create", "data", "--rw", "/lab/data")
	token := strings.TrimSpace(harness.Admin(t, c, "token", "create", "--grant", "data"))

	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	point := t.TempDir()
	defer func() { _ = unix.Unmount(point, unix.MNT_DETACH) }()
	out, err := exec.CommandContext(ctx, released, "mount", point, "--foreground", "--server", strings.Join(c.Addrs(), ","),
		"--tls=on", "--identity-dir", t.TempDir(), "--token", token).CombinedOutput()
	if err == nil || ctx.Err() != nil {
		t.Fatalf("the mount did not fail: %v\n%s", err, out)
	}
	harness.WantText(t, string(out), `cannot enforce the permissions of "/lab"`)
}
