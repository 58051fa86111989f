package kubernetes

import (
	"os/exec"
	"path"
	"strings"
	"syscall"
	"testing"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/internal/testkit"
	"github.com/claudefs/claudefs/test/internal/harness"
)

// runsAs reports whether a script succeeds for a user. It starts in dir, so the permissions of the
// test's own directories above that do not count.
func runsAs(t *testing.T, uid, dir, script string) bool {
	t.Helper()
	cmd := exec.Command("setpriv", "--reuid", uid, "--regid", uid, "--clear-groups", "sh", "-ec", script)
	cmd.Dir = dir
	out, err := cmd.CombinedOutput()
	if err != nil && !strings.Contains(string(out), "Permission denied") {
		t.Fatalf("%s: %v: %s", script, err, out)
	}
	return err == nil
}

// checkAccess lets two users of a pod use a volume, and another user of the class's mount try it.
func (d *driver) checkAccess(id string, open bool) {
	t, name := d.t, path.Base(id)
	t.Helper()
	must(t, d.publish(id, name))
	if !runsAs(t, "1001", d.path(name), "echo data >f") || !runsAs(t, "1002", d.path(name), "cat f; mkdir -p d") {
		t.Errorf("%s refuses a user of its pod", id)
	}
	var st unix.Statfs_t
	must(t, unix.Statfs(d.path(name), &st))
	if want := int64(unix.ST_NOSUID | unix.ST_NODEV); st.Flags&want != want {
		t.Errorf("%s is not mounted with nosuid and nodev", id)
	}
	for _, script := range []string{"cat " + name + "/data/f", "touch " + name + "/data/new", "ls " + name} {
		if got := runsAs(t, "1003", d.path("mounts", class), script); got != open {
			t.Errorf("outside the pod, the success of %q is %v, want %v", script, got, open)
		}
	}
	must(t, d.unpublish(id, name))
}

func TestCSIClaimsAreClosed(t *testing.T) {
	testkit.Long(t)
	if inNamespaces(t) {
		return
	}
	const size = 16 << 20
	d := startDriver(t)
	restart := func(flags ...string) {
		must(t, stop(d.controller, syscall.SIGTERM))
		d.startController(flags...)
	}
	closed := d.create("closed", size, "")
	d.checkAccess(closed, false)

	restart("--open-claims", class)
	open := d.create("open", size, "")
	d.checkAccess(open, true)
	d.checkAccess(d.create("open-clone", size, closed), true)
	d.checkAccess(d.create("closed", size, ""), false)

	restart()
	snapshot, err := d.CreateSnapshot(t.Context(), &csi.CreateSnapshotRequest{SourceVolumeId: open, Name: "first"})
	must(t, err)
	d.checkAccess(d.create("clone", size, open), false)
	d.checkAccess(d.create("restored", size, snapshot.Snapshot.SnapshotId), false)
	d.checkAccess(d.create("open", size, ""), true)

	// The manual closes a claim in this way.
	harness.Shell(t, d.path("mounts", class), "chmod go= open")
	d.checkAccess(open, false)
}
