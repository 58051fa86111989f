package kubernetes

import (
	"errors"
	"fmt"
	"os"
	"strings"
	"syscall"
	"testing"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/internal/testkit"
	"github.com/claudefs/claudefs/internal/verify/posixcheck"
	"github.com/claudefs/claudefs/test/internal/harness"
	"github.com/claudefs/claudefs/test/internal/release"
)

// TestCSIUpgrade replaces the controller and the mounts of a release, and uses its volume and
// snapshot. The node plugin stays on the release.
func TestCSIUpgrade(t *testing.T) {
	testkit.Long(t)
	testkit.Exhaustive(t)
	release.Since(t, "0.3.0", func(t *testing.T, r release.Release) {
		released := r.Build(t, "cfs-csi", "cfs")
		if inNamespaces(t) {
			return
		}
		const size = 16 << 20
		name, content := strings.Repeat("long", 20), posixcheck.Content(1, 1<<20)
		d := startDriverOf(t, released)
		id := d.create(name, size, "")
		must(t, d.publish(id, "running"))
		must(t, posixcheck.WriteFile(d.path("running", "f"), content))
		snapshot, err := d.CreateSnapshot(t.Context(), &csi.CreateSnapshotRequest{SourceVolumeId: id, Name: "first"})
		must(t, err)

		d.binary = testkit.Build(t, "cfs-csi")
		must(t, stop(d.controller, syscall.SIGTERM))
		d.startController()
		d.startMounts()
		harness.Output(t, "cmp", fmt.Sprintf("/proc/%d/exe", d.daemon()), harness.Binary(t))
		if again := d.create(name, size, ""); again != id {
			t.Errorf("the volume %s is now called %s", id, again)
		}
		clone := d.create("clone", size, snapshot.Snapshot.SnapshotId)
		must(t, d.publish(clone, "clone"))
		for target, id := range map[string]string{"running": id, "clone": clone} {
			harness.WantContent(t, d.path(target, "f"), content)
			must(t, errors.Join(d.unpublish(id, target), d.delete(id)))
		}
	})
}

// TestCSIClassChangeAtUpgrade replaces the mounts of a release with ones that have other options
// and another token, both by a takeover and after the old pod has exited.
func TestCSIClassChangeAtUpgrade(t *testing.T) {
	testkit.Long(t)
	testkit.Exhaustive(t)
	release.Since(t, "0.3.0", func(t *testing.T, r release.Release) {
		released := r.Build(t, "cfs-csi", "cfs")
		if inNamespaces(t) {
			return
		}
		for _, how := range []string{"takeover", "recovery"} {
			t.Run(how, func(t *testing.T) {
				d := startDriverOf(t, released, "--options=noatime,uid=0")
				id := d.create("volume", 1<<20, "")
				must(t, d.publish(id, "running"))
				must(t, os.WriteFile(d.path("running", "f"), []byte("kept"), 0o644))
				d.awaitLog("holding the mount's connection")

				d.binary, d.nodeToken = testkit.Build(t, "cfs-csi"), newToken(t, d.cluster, "--grant", "k8s")
				if how == "takeover" {
					d.replaceMounts()
				} else {
					must(t, stop(d.mounts, syscall.SIGTERM))
					d.startMounts()
				}
				awaitContent(t, d.path("running", "f"), "kept")
				must(t, stop(d.plugin, syscall.SIGTERM))
				d.startPlugin()
				must(t, unix.Kill(d.daemon(), unix.SIGKILL))
				must(t, d.publish(id, "new"))
				awaitContent(t, d.path("running", "f"), "kept")
				d.wantGeneration("new", class+".1")
				must(t, d.unpublish(id, "running"))
				d.awaitRemoved(class)
			})
		}
	})
}
