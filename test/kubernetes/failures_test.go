package kubernetes

import (
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/internal/testkit"
	"github.com/claudefs/claudefs/internal/verify/posixcheck"
	"github.com/claudefs/claudefs/test/internal/harness"
)

func TestCSIFailures(t *testing.T) {
	testkit.Long(t)
	testkit.Exhaustive(t)
	if inNamespaces(t) {
		return
	}
	d := startDriver(t)
	id := d.create("volume", 1<<30, "")
	checkLostWriteOfOtherPod(t, d, id)
	checkChangedToken(t, d)
	checkCrashIsReported(t, d, id)
	checkStopDuringOutage(t, d, d.create("fresh", 1<<30, "")) // The crash fails a create in id.
}

func checkLostWriteOfOtherPod(t *testing.T, d *driver, id string) {
	must(t, d.publish(id, "bystander"))
	session := regexp.MustCompile(`(?m)^\s*(\d+)\s.*/mounts/`).FindStringSubmatch(harness.Admin(t, d.cluster, "sessions"))[1]
	// A fork of the test would flush a file that the test has open.
	file, daemon := d.path("mounts", class, "other"), d.daemon()
	writer := exec.Command("sh", "-c", `exec >"$0"; sync "$0"; printf lost; exec sleep 600`, file)
	must(t, writer.Start())
	defer stop(writer, syscall.SIGKILL)
	testkit.Eventually(t, "the write", func() bool { info, err := os.Stat(file); return err == nil && info.Size() > 0 })
	must(t, unix.Kill(daemon, unix.SIGSTOP))
	harness.Admin(t, d.cluster, "session", "expire", session)
	must(t, unix.Kill(daemon, unix.SIGCONT))
	must(t, d.unpublish(id, "bystander"))
	d.awaitLog("may be lost.*/bystander .*write-back")
}

func checkChangedToken(t *testing.T, d *driver) {
	_ = stop(d.mounts, syscall.SIGTERM) // It reports the earlier loss.
	d.launchMounts(newToken(t, d.cluster, "--role", "admin"))
	d.awaitLog("the certificate has the role admin")
	must(t, stop(d.mounts, syscall.SIGTERM))
	d.startMounts()
	if dirs, _ := filepath.Glob(d.path("identity*")); len(dirs) != 1 {
		t.Errorf("the node keeps the administrator's certificate: %q", dirs)
	}
	spent := func(grant string) string {
		token := newToken(t, d.cluster, "--grant", grant)
		harness.Output(t, harness.Binary(t), "admin", "enrol", "--server", d.servers[0], "--token", token, "--identity-dir", t.TempDir())
		return token
	}
	must(t, stop(d.mounts, syscall.SIGTERM))
	harness.Admin(t, d.cluster, "grant", "create", "readers", "--ro", classDir)
	d.launchMounts(spent("readers"))
	d.awaitLog("already used.*gives other access")
	must(t, stop(d.mounts, syscall.SIGTERM))
	d.awaitFile(d.launchMounts(spent("k8s")))
	d.awaitLog("keeping the certificate")
}

func checkCrashIsReported(t *testing.T, d *driver, id string) {
	must(t, d.publish(id, "before"))
	other := d.create("unaffected", 1<<30, "")
	must(t, d.publish(other, "unaffected"))
	harness.ClearLosses(t, d.path("mounts", class)) // The earlier loss has stopped the test's job.
	writer := holdDirty(t, d.path("before", "f"))
	must(t, unix.Kill(d.daemon(), unix.SIGKILL))
	d.awaitLog("ERROR.*recovered the mount")
	_ = stop(writer, syscall.SIGKILL)
	must(t, d.unpublish(other, "unaffected"))
	must(t, d.publish(id, "after"))
	must(t, d.unpublish(id, "after"))
	must(t, d.unpublish(id, "before"))
	d.awaitLog("may be lost.*" + id + ".*/before .*crash.*/f")
	if d.logged("/after ") || d.logged("/unaffected ") {
		t.Error("a loss is reported for a pod that started after the crash, or for another volume")
	}
}

func checkStopDuringOutage(t *testing.T, d *driver, id string) {
	must(t, d.publish(id, "outage"))
	harness.ClearLosses(t, d.path("mounts", class)) // The crash has stopped the test's job.
	f := posixcheck.Open(t, d.path("outage", "dirty"), os.O_WRONLY|os.O_CREATE, 0o644)
	// Closing f would wait for a daemon.
	defer unix.Unmount(d.path("mounts", class), unix.MNT_FORCE|unix.MNT_DETACH)
	_, err := f.WriteString("dirty")
	must(t, errors.Join(err, d.cluster.Pause(1), d.cluster.Pause(2)))
	if stop(d.mounts, syscall.SIGTERM) == nil {
		t.Error("the supervisor reports a clean stop")
	}
	must(t, errors.Join(d.cluster.Resume(1), d.cluster.Resume(2)))
	d.awaitLog("moved to a recovery file.*bytes=5 ")
	must(t, d.unpublish(id, "outage"))
	d.awaitLog("may be lost.*/outage .*no daemon")
}
