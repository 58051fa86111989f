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

func TestCSIPodsReadTheirSnapshots(t *testing.T) {
	testkit.Long(t)
	if inNamespaces(t) {
		return
	}
	d := startDriver(t)
	id := d.create("closed", 16<<20, "")
	must(t, d.publish(id, "pod"))
	pod, outside := d.path("pod"), d.path("mounts", class)
	if !runsAs(t, "1001", pod, "mkdir open; mkdir -m 700 own own/inner; chmod 755 own/inner; touch f open/f own/inner/f; sync .") {
		t.Fatal("the pod cannot write")
	}
	_, err := d.CreateSnapshot(t.Context(), &csi.CreateSnapshotRequest{SourceVolumeId: id, Name: "first"})
	must(t, err)
	if !runsAs(t, "1002", pod, "cat .snapshots/first/f open/.snapshots/first/f") {
		t.Error("a user of the pod cannot read its snapshot")
	}
	harness.Shell(t, outside, "chmod 755 closed/data/own")
	if runsAs(t, "1002", pod, "cat own/inner/.snapshots/first/f") {
		t.Error("a user of the pod reads what another had closed at the time of the snapshot")
	}
	if runsAs(t, "1003", outside, "cat closed/.snapshots/first/data/f") {
		t.Error("a user outside the pod reads its snapshot")
	}
	must(t, d.unpublish(id, "pod"))
}

func TestCSIClaimInheritsNoACL(t *testing.T) {
	testkit.Long(t)
	testkit.NeedPrograms(t, "setfacl")
	if inNamespaces(t) {
		return
	}
	d := startDriver(t)
	first := d.create("first", 16<<20, "")
	must(t, d.publish(first, "pod"))
	outside := d.path("mounts", class)
	harness.Shell(t, outside, "setfacl -m d:u:1003:rwx .csi-new && sync .")
	d.create("second", 16<<20, "")
	harness.Shell(t, outside, "setfacl -m u:1004:x second")
	if !runsAs(t, "1004", outside, "stat second/data") || runsAs(t, "1003", outside, "stat second/data") {
		t.Error("admitting one user has not admitted exactly that one")
	}
	must(t, d.unpublish(first, "pod"))
}
