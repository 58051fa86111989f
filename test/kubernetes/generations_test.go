package kubernetes

import (
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"golang.org/x/sys/unix"
	"google.golang.org/grpc/codes"

	"github.com/claudefs/claudefs/cluster"
	"github.com/claudefs/claudefs/internal/testkit"
	"github.com/claudefs/claudefs/test/internal/harness"
)

func (d *driver) wantGeneration(target, generation string) {
	d.t.Helper()
	if got, want := d.mountAt(target).Dev, d.mountAt("mounts", generation).Dev; got != want || got == "" {
		d.t.Errorf("%s is on the device %q, but %s is %q", target, got, generation, want)
	}
}

func (d *driver) awaitRemoved(generation string) {
	d.t.Helper()
	d.awaitLog("removed an old mount.*/mounts/" + generation + "\n")
	if d.mountAt("mounts", generation).Dev != "" {
		d.t.Errorf("%s is still mounted", generation)
	}
}

func (d *driver) wantSessions(c *cluster.Cluster, want int) {
	d.t.Helper()
	if list := harness.Admin(d.t, c, "sessions"); strings.Count(list, d.path("mounts")) != want {
		d.t.Errorf("want %d sessions of the node:\n%s", want, list)
	}
}

// holdDirty starts a process that has written to a file, and keeps it open. A fork of the test
// would flush a file that the test has open.
func holdDirty(t *testing.T, file string) *exec.Cmd {
	writer := exec.Command("sh", "-c", `exec >"$0"; sync "$0"; printf dirty; exec sleep 600`, file)
	must(t, writer.Start())
	t.Cleanup(func() { _ = writer.Process.Kill() })
	testkit.Eventually(t, "the write", func() bool { info, err := os.Stat(file); return err == nil && info.Size() > 0 })
	return writer
}

func claimRecord(t *testing.T, volume string) string {
	text := make([]byte, 1024)
	n, err := unix.Getxattr(volume, "user.claudefs.csi", text)
	must(t, err)
	return string(text[:n])
}

func scrapeMetrics(t *testing.T, network, addr string) string {
	dial := func(context.Context, string, string) (net.Conn, error) { return net.Dial(network, addr) }
	resp, err := (&http.Client{Transport: &http.Transport{DialContext: dial}}).Get("http://node/metrics")
	must(t, err)
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	must(t, err)
	return string(text)
}

// checkNewGeneration changes a class's options while a pod runs, and then shuts the node down.
func checkNewGeneration(t *testing.T, d *driver) {
	req := createRequest("named", 1<<20, "")
	req.Parameters["csi.storage.k8s.io/pvc/namespace"], req.Parameters["csi.storage.k8s.io/pvc/name"] = "team", "work"
	resp, err := d.CreateVolume(t.Context(), req)
	must(t, err)
	harness.WantText(t, claimRecord(t, d.path("mounts", class, "named")), `"namespace":"team","claim":"work"`)

	id := resp.Volume.VolumeId
	must(t, d.publish(id, "old"))
	d.replaceMounts("--options=noexec")
	must(t, errors.Join(d.publish(id, "old"), d.publish(id, "new")))
	d.wantGeneration("old", class)
	d.wantGeneration("new", class+".1")
	must(t, os.WriteFile(d.path("old", "f"), nil, 0o755))
	if oldErr, newErr := unix.Access(d.path("old", "f"), unix.X_OK), unix.Access(d.path("new", "f"), unix.X_OK); oldErr != nil || newErr != unix.EACCES {
		t.Errorf("executing a file: the old pod gets %v, and the new one %v", oldErr, newErr)
	}
	must(t, errors.Join(d.unpublish(id, "old"), d.unpublish(id, "new"), d.delete(id)))
	d.awaitRemoved(class)
	must(t, stop(d.mounts, syscall.SIGTERM))
	d.wantSessions(d.cluster, 0)
}

func TestCSIGenerations(t *testing.T) {
	testkit.Long(t)
	testkit.Exhaustive(t)
	if inNamespaces(t) {
		return
	}
	cache, port := harness.TempDir(t), "127.0.0.1:9810" // The test has its own network.
	flags := func(options string) []string {
		return []string{"--cache-dir", cache, "--options=metrics=" + port + options}
	}
	d := startDriver(t, flags(",noatime")...)
	must(t, stop(d.plugin, syscall.SIGTERM))
	d.startPlugin("--metrics=unix:" + d.path("metrics"))
	id := d.create("volume", 1<<30, "")
	must(t, d.publish(id, "first"))
	must(t, os.WriteFile(d.path("first", "f"), []byte("kept"), 0o644))

	// Other servers of the same cluster are no reason for a new mount.
	d.servers = d.servers[1:]
	d.replaceMounts(flags(",noatime")...)
	must(t, d.publish(id, "same"))
	d.wantGeneration("same", class)
	must(t, d.unpublish(id, "same"))

	// A pod with an invalid option changes nothing.
	good := d.mounts
	d.launchMounts(d.nodeToken, flags(",typo")...)
	d.awaitLog(`typo.*unknown`)
	must(t, stop(d.mounts, syscall.SIGTERM))
	d.mounts = good
	d.awaitRemoved(class + ".1")

	harness.Admin(t, d.cluster, "grant", "create", "next", "--rw", classDir)
	d.nodeToken = newToken(t, d.cluster, "--grant", "next")
	d.replaceMounts(flags("")...)
	must(t, d.publish(id, "second"))
	d.wantGeneration("second", class+".1")
	harness.WantText(t, scrapeMetrics(t, "unix", d.path("metrics")), `claudefs_csi_request_seconds_count{code="OK",method="NodePublishVolume"} 3`,
		`claudefs_csi_mount_current{class="claudefs",generation="0"} 0`, `claudefs_csi_mount_volumes{class="claudefs",generation="0"} 1`,
		`claudefs_csi_mount_current{class="claudefs",generation="1"} 1`, `claudefs_csi_mount_live{class="claudefs",generation="1"} 1`)
	testkit.Eventually(t, "the new daemon has the metrics port", func() bool {
		return len(processes("--cache-dir="+cache+"/generations/1", "--metrics="+port)) == 1 && len(processes(d.path("mounts", class+".1"), "--foreground")) == 1
	})

	// Both mounts survive a restart of the pod, although their sessions end with it.
	must(t, stop(d.mounts, syscall.SIGTERM))
	d.wantSessions(d.cluster, 0)
	d.startMounts(flags("")...)
	awaitContent(t, d.path("first", "f"), "kept")
	awaitContent(t, d.path("second", "f"), "kept")

	must(t, d.unpublish(id, "first"))
	d.awaitRemoved(class)
	harness.Admin(t, d.cluster, "grant", "remove", "k8s")
	harness.Shell(t, d.path("second"), "echo more >>f; sync f")
	caches, _ := filepath.Glob(cache + "/*")
	if identities, _ := filepath.Glob(d.path("identity*")); len(caches) != 1 || len(identities) != 1 {
		t.Errorf("the old mount has left files: %q, %q", caches, identities)
	}
}

// TestCSILostCluster ends pods while their cluster is down, and moves the node to another.
func TestCSILostCluster(t *testing.T) {
	testkit.Long(t)
	testkit.Exhaustive(t)
	if inNamespaces(t) {
		return
	}
	d := startDriver(t)
	busy, idle := d.create("busy", 1<<30, ""), d.create("idle", 1<<30, "")
	must(t, errors.Join(d.publish(busy, "writer"), d.publish(busy, "reader", "ro"), d.publish(idle, "idle"), d.publish(idle, "stuck")))
	harness.Shell(t, d.path("idle"), "echo synced >f; sync f .")
	writer := holdDirty(t, d.path("writer", "f"))
	must(t, d.cluster.KillAll())

	must(t, errors.Join(d.unpublish(busy, "reader"), d.unpublish(idle, "idle")))
	ctx, cancel := context.WithTimeout(t.Context(), time.Second)
	defer cancel()
	_, err := d.NodeUnpublishVolume(ctx, &csi.NodeUnpublishVolumeRequest{VolumeId: busy, TargetPath: d.path("writer")})
	wantCode(t, err, codes.DeadlineExceeded)
	testkit.Eventually(t, "the pod is not ready", func() bool { return unix.Access(d.ready, 0) != nil })
	harness.Output(t, d.binary, "probe", "--socket", d.path("node.sock"))

	old := d.mounts
	other, _, token := startCluster(t)
	d.servers, d.abortAfter = other.Addrs(), "1s"
	d.awaitFile(d.launchMounts(token))
	must(t, d.publish(class+":/", "moved"))
	harness.Shell(t, d.path("moved"), "echo moved >f; sync f")
	d.wantSessions(other, 1)

	if stop(old, syscall.SIGTERM) == nil {
		t.Error("the old pod reports a clean stop")
	}
	d.awaitLog("moved to a recovery file.*bytes=5 ")
	d.awaitRemoved(class)
	_ = stop(writer, syscall.SIGKILL) // It could not close its file while the mount had no daemon.
	must(t, errors.Join(d.unpublish(busy, "writer"), d.unpublish(idle, "stuck")))
	d.awaitLog("may be lost.*/writer .*no daemon")
}

// TestCSIOutageAbortsNoMount restarts the mounts pod during an outage that outlasts --abort-after.
func TestCSIOutageAbortsNoMount(t *testing.T) {
	testkit.Long(t)
	testkit.Exhaustive(t)
	if inNamespaces(t) {
		return
	}
	d := startDriver(t)
	id := d.create("volume", 1<<20, "")
	must(t, d.publish(id, "old"))
	must(t, os.WriteFile(d.path("old", "f"), []byte("kept"), 0o644))
	d.replaceMounts("--options=noatime")
	must(t, d.publish(id, "new"))
	d.awaitLog("holding the mount's connection.*" + class + ".1")
	must(t, stop(d.mounts, syscall.SIGTERM))

	must(t, d.cluster.KillAll())
	d.abortAfter = "15s"
	ready := d.launchMounts(d.nodeToken, "--options=noatime")
	d.awaitLog("(?s)(cannot start the daemon of [^ ]*/" + class + `".*){2}`) // 10 s each
	must(t, d.cluster.StartAll(t.Context()))
	d.awaitFile(ready)
	awaitContent(t, d.path("old", "f"), "kept")
	awaitContent(t, d.path("new", "f"), "kept")
}
