package kubernetes

import (
	"os"
	"os/exec"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"golang.org/x/sys/unix"
	"google.golang.org/grpc/codes"

	"github.com/claudefs/claudefs/internal/testkit"
	"github.com/claudefs/claudefs/internal/verify/posixcheck"
	"github.com/claudefs/claudefs/test/internal/harness"
)

// sanityEnv passes the path of csi-sanity into the test's namespaces.
const sanityEnv = "CLAUDEFS_TEST_CSI_SANITY"

func TestCSIDriver(t *testing.T) {
	testkit.Long(t)
	if os.Getenv(sanityEnv) == "" {
		build := exec.Command("go", "tool", "-n", "csi-sanity")
		build.Stderr = t.Output()
		program, err := build.Output()
		must(t, err)
		must(t, os.Setenv(sanityEnv, strings.TrimSpace(string(program))))
	}
	if inNamespaces(t) {
		return
	}
	d := startDriver(t)
	checkSanity(t, d)
	checkBadRequests(t, d)
	checkStaticVolume(t, d)
	checkLifeCycle(t, d)
	checkNewGeneration(t, d)
	awaitNoVolumes(t, d.cluster)
}

func checkSanity(t *testing.T, d *driver) {
	must(t, os.WriteFile(d.path("parameters"), []byte("class: "+class), 0o600))
	out := harness.Output(t, os.Getenv(sanityEnv), "--ginkgo.no-color", "--csi.endpoint", d.path("node.sock"),
		"--csi.controllerendpoint", d.path("controller.sock"), "--csi.testvolumeparameters", d.path("parameters"),
		"--csi.mountdir", d.path("sanity"), "--csi.stagingdir", d.path("staging"))
	harness.WantText(t, out, " 54 Passed")
	report(t, "csi-sanity: %s", regexp.MustCompile(`Ran \d+ of .*`).FindString(out))
}

func checkBadRequests(t *testing.T, d *driver) {
	for _, change := range []func(*csi.CreateVolumeRequest){
		func(r *csi.CreateVolumeRequest) { r.Name = "../outside" },
		func(r *csi.CreateVolumeRequest) { r.Name = ".csi-trash" },
		func(r *csi.CreateVolumeRequest) { r.Parameters["replicas"] = "3" },
		func(r *csi.CreateVolumeRequest) { r.Parameters["class"] = "other" },
		func(r *csi.CreateVolumeRequest) { r.CapacityRange.LimitBytes = 1 },
		func(r *csi.CreateVolumeRequest) { r.VolumeCapabilities[0].AccessType = &csi.VolumeCapability_Block{} },
		func(r *csi.CreateVolumeRequest) { r.VolumeCapabilities[0].GetMount().MountFlags = []string{"suid"} },
	} {
		req := createRequest("bad", 1<<20, "")
		change(req)
		_, err := d.CreateVolume(t.Context(), req)
		wantCode(t, err, codes.InvalidArgument)
	}
	wantCode(t, d.delete(class+"/.."), codes.InvalidArgument)
	wantCode(t, d.delete("other/volume"), codes.FailedPrecondition)

	must(t, os.Symlink(d.dir, d.path("mounts", class, "link")))
	must(t, os.MkdirAll(d.path("mounts", "unmounted", "volume", "data"), 0o755))
	for id, want := range map[string]codes.Code{
		class + ":/..": codes.InvalidArgument, class + ":/link": codes.InvalidArgument,
		class + "/missing": codes.NotFound, "unmounted/volume": codes.Unavailable,
	} {
		wantCode(t, d.publish(id, "refused"), want)
	}
	posixcheck.WantErrno(t, "the target of a refused request", unix.Access(d.path("refused"), 0), unix.ENOENT)
}

func checkStaticVolume(t *testing.T, d *driver) {
	const id = class + ":/set/data"
	must(t, os.MkdirAll(d.path("mounts", class, "set", "data"), 0o755))
	must(t, os.WriteFile(d.path("mounts", class, "set", "data", "f"), []byte("kept"), 0o644))
	must(t, d.delete(id))
	must(t, d.delete(class+"/set"))
	_, err := d.CreateVolume(t.Context(), createRequest("set", 1<<20, ""))
	wantCode(t, err, codes.AlreadyExists)

	must(t, d.publish(id, "static", "ro"))
	must(t, d.publish(id, "static", "ro"))
	wantCode(t, d.publish(id, "static"), codes.AlreadyExists)
	wantCode(t, d.publish(class+":/", "static", "ro"), codes.AlreadyExists)
	posixcheck.WantErrno(t, "unlink", os.Remove(d.path("static", "f")), unix.EROFS)
	harness.WantContent(t, d.path("static", "f"), []byte("kept"))
	must(t, d.unpublish(id, "static"))
}

func checkLifeCycle(t *testing.T, d *driver) {
	ctx, content := t.Context(), posixcheck.Content(1, 6<<20)
	id := d.create("source", 4<<20, "")
	must(t, d.publish(id, "source"))
	posixcheck.WantErrno(t, "write", os.WriteFile(d.path("source", "f"), content, 0o644), unix.EDQUOT)
	_, err := d.ControllerExpandVolume(ctx, &csi.ControllerExpandVolumeRequest{VolumeId: id, CapacityRange: &csi.CapacityRange{RequiredBytes: 16 << 20}})
	must(t, err)
	must(t, os.WriteFile(d.path("source", "f"), content, 0o644))
	snapshot, err := d.CreateSnapshot(ctx, &csi.CreateSnapshotRequest{SourceVolumeId: id, Name: "first"})
	must(t, err)
	must(t, d.unpublish(id, "source"))
	must(t, d.delete(id))

	_, err = d.CreateVolume(ctx, createRequest("clone", 4<<20, snapshot.Snapshot.SnapshotId))
	wantCode(t, err, codes.OutOfRange)
	id = d.create("clone", 16<<20, snapshot.Snapshot.SnapshotId)
	_, err = d.DeleteSnapshot(ctx, &csi.DeleteSnapshotRequest{SnapshotId: snapshot.Snapshot.SnapshotId})
	must(t, err)
	must(t, d.publish(id, "clone"))
	harness.WantContent(t, d.path("clone", "f"), content)
	stats, err := d.NodeGetVolumeStats(ctx, &csi.NodeGetVolumeStatsRequest{VolumeId: id, VolumePath: d.path("clone")})
	must(t, err)
	if u := stats.Usage[0]; u.Total != 16<<20 || u.Used != 6<<20 {
		t.Errorf("got the usage %v, want 6 of 16 MiB", u)
	}
	if u := stats.Usage[1]; u.Used != 3 || u.Total != u.Used+u.Available {
		t.Errorf("got the usage %v, want the inodes of the volume, its data directory and one file", u)
	}
	must(t, d.unpublish(id, "clone"))
	must(t, d.delete(id))
}

func TestCSIVolumeTakesAnIDMap(t *testing.T) {
	testkit.Long(t)
	harness.NeedIDMappedFUSE(t)
	if inNamespaces(t) {
		return
	}
	d := startDriver(t, "--options=idmap")
	id := d.create("volume", 1<<30, "")
	req := &csi.NodePublishVolumeRequest{VolumeId: id, TargetPath: d.path("pod"), VolumeCapability: capability()}
	req.VolumeCapability.GetMount().VolumeMountGroup = "50"
	_, err := d.NodePublishVolume(t.Context(), req)
	must(t, err)
	bound, err := harness.BindForPod(t, d.path("pod"))
	must(t, err)
	harness.WantText(t, harness.InPod(t, bound, "as 1000 100 50 touch f; stat -c %u:%g f"), "1000:50\n")
	must(t, unix.Unmount(bound, 0))
	must(t, d.unpublish(id, "pod"))
}

func TestCSIMountOutlivesDaemons(t *testing.T) {
	testkit.Long(t)
	testkit.Exhaustive(t)
	if inNamespaces(t) {
		return
	}
	d := startDriver(t)
	id := d.create("volume", 1<<30, "")
	must(t, d.publish(id, "running"))
	must(t, d.publish(id, "finished"))
	must(t, os.WriteFile(d.path("running", "early"), []byte("early"), 0o644))

	// An upgrade is rolled back, so the first supervisor must step in again.
	first := d.daemon()
	d.startMounts()
	if d.daemon() == first {
		t.Fatal("the new supervisor has not taken over")
	}
	must(t, stop(d.mounts, syscall.SIGTERM))
	awaitContent(t, d.path("running", "early"), "early")

	daemon := d.daemon()
	must(t, os.WriteFile(d.path("finished", "result"), []byte("result"), 0o644))
	must(t, d.unpublish(id, "finished"))
	must(t, unix.Kill(daemon, unix.SIGKILL))
	start := time.Now()
	awaitContent(t, d.path("running", "result"), "result")
	report(t, "read %v after SIGKILL", time.Since(start))

	// An upgrade turns commitOnClose on for new pods.
	d.startMounts("--commit-on-close=true")
	must(t, d.publish(id, "new"))
	daemon = d.daemonOf(class + ".1")
	must(t, os.WriteFile(d.path("new", "closed"), []byte("closed"), 0o644))
	must(t, unix.Kill(daemon, unix.SIGKILL))
	awaitContent(t, d.path("new", "closed"), "closed")
}
